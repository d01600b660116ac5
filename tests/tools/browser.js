// Drives Chromium through flows of the console: `node browser.js ADDRESS TOKEN FLOW...`.
// With `-` as the token, the address is a link that signs in. Any complaint of the browser fails the run.
import assert from 'node:assert/strict';
import { chromium } from 'playwright-core';
import * as flows from './flows.js';

const [address, token, ...names] = process.argv.slice(2);
const browser = await chromium.launch({ executablePath: '/usr/bin/chromium', env: { PATH: '/usr/bin:/bin' } });
const context = await browser.newContext({
  baseURL: new URL(address).origin,
  timezoneId: 'Europe/Berlin',
  viewport: { width: 1280, height: 860 },
  permissions: ['clipboard-read', 'clipboard-write'],
});
const complaints = [];
context.setDefaultTimeout(60_000);
context.on('console', (message) => ['error', 'warning'].includes(message.type()) && complaints.push(message.text()));
context.on('weberror', (error) => complaints.push(String(error.error())));
const page = await context.newPage();
try {
  await page.goto(address);
  if (token !== '-') await flows.signIn(page, token);
  for (const [, flow] of names.map((name) => Object.entries(flows).find(([its]) => its === name))) await flow(page);
  assert.deepEqual(complaints, []);
} catch (error) {
  console.error(page.url(), complaints, await page.locator('body').innerText(), error);
  process.exitCode = 1;
} finally {
  await browser.close();
}
