// What people do in the console. host/tests/installed/http/console.rs prepares the jobs, and asks the partner's server afterwards.
import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import axe from 'axe-core';

const HOSTILE = '=1+1 <img src=x onerror=alert(1)>';
const DECIDED = { Reason: 'Their clerk read the totals back', Evidence: 'Ticket 8841' };

const sees = (within, text) => loaded(within.getByText(text).filter({ visible: true }));
const press = async (within, name) => (await loaded(within.getByRole('button', { name }))).click();
const becomes = (page, state) => sees(page.locator('h1'), state);
const inbox = (page) => page.getByRole('region', { name: 'Needs attention' });
const steps = (page) => page.getByRole('list', { name: 'Steps' });
const search = (page, text) => page.goto(`/jobs?q=${encodeURIComponent(text)}`);

/** Waits for the first match, and then for the rest of its page. A button does nothing until the page's script has run. */
async function loaded(matches) {
  await matches.first().waitFor();
  await matches.page().waitForLoadState();
  return matches.first();
}

async function follow(within, name) {
  const link = await loaded(within.getByRole('link', { name }));
  await link.click();
  await link.page().waitForLoadState();
}

async function open(page, key) {
  await search(page, `key:${key}`);
  await page.locator('tbody a').first().click();
  await loaded(page.getByRole('region', { name: 'What happened' }));
}

/** Opens a folded part of a job's page, if there is one. */
async function unfold(page, title) {
  for (const summary of await page.locator('.folds > details:not([open]) > summary', { hasText: title }).all())
    await summary.click();
}

async function fill(within, fields) {
  for (const [name, value] of Object.entries(fields))
    await within.getByRole('textbox', { name: new RegExp(`^${name}`) }).fill(value);
}

/** Submits the open dialog once it shows its plan, whose arrival moves the button. */
async function submit(page) {
  const dialog = page.getByRole('dialog');
  await dialog.locator('.plan:empty').waitFor({ state: 'detached' });
  await dialog.locator('.primary').click();
}

/** Confirms the open dialog, and returns its answer. */
async function confirm(page, fields, expected) {
  const dialog = page.getByRole('dialog');
  await fill(dialog, fields);
  await submit(page);
  await dialog.locator('form:not([data-busy])').waitFor();
  const answer = await dialog.locator('.answer').innerText();
  assert.match(answer, expected);
  await accessible(page);
  await page.keyboard.press('Escape');
  return answer;
}

async function act(page, name, fields, expected = /^Done/) {
  await unfold(page, 'Other actions');
  await press(page, new RegExp(`^${name}…`));
  return confirm(page, fields, expected);
}

async function accessible(page) {
  if (await page.evaluate('!window.axe')) await page.evaluate(axe.source);
  const { violations } = await page.evaluate('axe.run()');
  assert.deepEqual(
    violations.map(({ id, nodes }) => `${id}: ${nodes[0].html} ${nodes[0].failureSummary}`),
    [],
  );
}

/** With the variable SCREENSHOTS, pictures go into that directory. */
async function fitsEachScreen(page, name) {
  for (const [width, colorScheme] of [
    [390, 'dark'],
    [1280, 'light'],
  ]) {
    await page.setViewportSize({ width, height: 860 });
    await page.emulateMedia({ colorScheme });
    if (process.env.SCREENSHOTS)
      await page.screenshot({
        path: `${process.env.SCREENSHOTS}/${name}-${colorScheme}.png`,
        // The README shows the day, and must fit on one screen.
        fullPage: name !== 'day',
        caret: 'initial',
      });
    await accessible(page);
    assert.equal(await page.evaluate('document.documentElement.scrollWidth'), width, name);
  }
}

async function post(page, path, data) {
  const response = await page.request.post(`/v1${path}`, {
    data,
    headers: { 'Idempotency-Key': String(Math.random()) },
  });
  assert(response.ok(), await response.text());
  return response.json();
}

const queue = (page, key) =>
  post(page, '/jobs', { destination: 'acme', delivery_key: key, not_before: '2999-01-01T00:00:00Z' });

async function download(page) {
  const [file] = await Promise.all([page.waitForEvent('download'), follow(page, 'Download as CSV')]);
  return readFile(await file.path(), 'utf8');
}

export async function signIn(page, token) {
  await page.locator('[name=token]').fill(token);
  await press(page, 'Sign in with the token');
  await loaded(page.getByRole('navigation', { name: 'Sections' }));
}

export async function phoneCall(page) {
  await page.goto('/');
  await sees(inbox(page), /the partner has until .* to confirm/);
  await follow(inbox(page), 'harbor, PO-4711');
  await becomes(page, 'Outcome unknown');
  await sees(page, 'orders-PO-4711.csv may have reached harbor');
  assert.deepEqual(await page.getByRole('main').getByRole('button').allInnerTexts(), ['Settle…']);
  assert.doesNotMatch(await page.getByRole('main').textContent(), /waybill [a-z]/);
  for (const title of ['Evidence', 'What you can tell', 'Timeline']) await unfold(page, title);
  assert.match(
    await page.locator('.compare').innerText(),
    /Expected.*PO-4711.*Before.*No file.*After.*same.*not read/s,
  );
  await sees(page, /E[SD]T at the partner/);
  await sees(page.locator('time'), /CES?T/);
  await press(page, 'Copy');
  assert.equal(await page.evaluate('navigator.clipboard.readText()'), await page.locator('blockquote').innerText());
  await press(page, 'Settle…');
  await page
    .getByRole('dialog')
    .getByRole('radio', { name: /^It was delivered/ })
    .check();
  await confirm(page, DECIDED, /^Done/);
  await becomes(page, 'Delivered');
  await sees(page.locator('#timeline'), /admin settled the file as delivered.*Ticket 8841/);

  await open(page, 'PO-4712');
  const answer = await act(page, 'Request cancellation', { Reason: 'Ordered twice' }, /^Requested\./);
  assert.doesNotMatch(answer, /(is|was) canceled/i);
  await becomes(page, 'Closed');
  await follow(page, 'Audit');
  await page.getByRole('row', { name: /admin Settlement PO-4711 harbor .*Their clerk/ }).waitFor();
  await page.goto('/audit?action=all');
  await page.getByRole('row', { name: /admin cancel job PO-4712 harbor Ordered twice stop requested/ }).waitFor();
  await page.goto('/audit?q=PO-4711');
  await sees(page, DECIDED.Reason);
}

export async function approval(page) {
  await page.goto('/');
  await follow(inbox(page), 'Review');
  await becomes(page, 'Needs approval');
  assert.match(await steps(page).innerText(), /^Built.*Approved\s+waiting.*Delivered\s+not yet\s*$/s);
  const checksum = await page.locator('#technical .checksum').textContent();
  await sees(page.locator('#kept'), '2 rows');
  await page.setViewportSize({ width: 390, height: 660 });
  await sees(page.getByRole('region', { name: 'Approval' }), 'Jürg');
  const button = await page.getByRole('button', { name: 'Approve…' }).boundingBox();
  assert(button.y + button.height < 660, 'Approve is on the first screen of a phone');
  await fitsEachScreen(page, 'approval');
  await press(page, 'Show the rows');
  await sees(page.getByRole('dialog').getByRole('table'), 'Jürg');
  await sees(page.getByRole('dialog'), '2,Jürg');
  await accessible(page);
  await page.keyboard.press('Escape');
  const [file] = await Promise.all([page.waitForEvent('download'), follow(page, /^Download$/)]);
  assert.equal(file.suggestedFilename(), 'pay.csv');
  assert.match(await readFile(await file.path(), 'utf8'), /2,Jürg/);
  await press(page, 'Approve');
  assert.equal(await page.getByRole('dialog').locator('.checksum').textContent(), checksum);
  await confirm(page, { Reason: 'The totals agree' }, new RegExp(`^Done.*${checksum}`));
  await becomes(page, 'Delivered');
}

export async function correctedFile(page) {
  await page.goto('/jobs/a');
  const card = page.getByRole('region', { name: 'Approval' });
  await sees(card, /To be paid from DE89370400440532013000 on/);
  await sees(card.getByRole('row', { name: /^Changed/ }), /10 → 25/);
  await fitsEachScreen(page, 'corrected-file');
  const warnings = async (within) => (await within.innerText()).split('too little').length - 1;
  assert.equal(await warnings(page.getByRole('main')), 1);
  await page.setViewportSize({ width: 390, height: 660 });
  for (const table of await card.getByRole('group').all())
    assert(await table.evaluate((one) => one.scrollWidth <= one.clientWidth), 'a phone shows whole names');
  await press(page, 'Approve…');
  assert.equal(await warnings(page.getByRole('dialog')), 1);
}

export async function auditor(page) {
  await follow(page, 'Audit');
  await sees(page, 'Retry or resend of rows');
  await fitsEachScreen(page, 'decisions');
  await page.getByRole('combobox', { name: 'Show' }).selectOption('Write-offs');
  await page.getByRole('combobox', { name: 'Month' }).selectOption({ index: 1 });
  await press(page, 'Filter');
  await sees(page, 'Total: 8 rows, 9,359 EUR');
  await fitsEachScreen(page, 'write-offs');
  assert.equal((await download(page)).match(/"Write-off",\d,\d+,"EUR",0\r\n/g).length, 6);
  for (const action of ['decisions', 'all']) {
    await page.goto(`/audit?action=${action}`);
    const links = await page.locator('tbody a').evaluateAll((all) => all.map((link) => link.href));
    for (const link of new Set(links)) assert.equal((await page.request.get(link)).status(), 200, link);
  }
}

/** The person who asks for the resend cannot approve it. The token of the one who can is in `approver.token`. */
export async function resend(page) {
  await open(page, 'pay');
  const checksum = await page.locator('#technical .checksum').textContent();
  await act(page, 'Resend', { Reason: 'They deleted it unread' }, /second person must approve/);
  await follow(page, 'resend 1');
  await becomes(page, 'pay/resend-1');
  await act(page, 'Approve', { Reason: 'It is urgent' }, /Somebody else must approve it/);
  await page.context().clearCookies({ name: 'waybill_session' });
  await page.reload();
  await signIn(page, await readFile('approver.token', 'utf8'));
  await becomes(page, 'pay/resend-1');
  await act(page, 'Approve', { Reason: 'They have not booked it' }, new RegExp(`^Done.*${checksum}`));
  await becomes(page, 'Delivered');
  await follow(page, 'the first delivery');
  await sees(page, /pay\/resend-1, which was delivered/);
}

export async function cancellations(page) {
  const [, seen, unseen, gone] = await Promise.all(['plain', 'seen', 'unseen', 'gone'].map((key) => queue(page, key)));
  await open(page, 'plain');
  await act(page, 'Cancel the job', { Reason: HOSTILE });
  await becomes(page, 'Closed');
  await unfold(page, 'Audit log');
  await sees(page.locator('tbody'), HOSTILE);

  // Somebody else is quicker: the page notices, or while it is paused, the answer says so.
  await open(page, 'seen');
  await unfold(page, 'Other actions');
  await press(page, 'Start now');
  await post(page, `/jobs/${seen.job}/cancellations`, {});
  await sees(page, 'Something changed');
  await open(page, 'unseen');
  await press(page, 'Pause updates');
  await post(page, `/jobs/${unseen.job}/cancellations`, {});
  await page.waitForTimeout(3000);
  await act(page, 'Start now', {}, /^Not possible/);
  await page.goto('/audit?action=all');
  assert((await download(page)).includes(`"'${HOSTILE}"`));

  const leaving = await post(page, '/jobs', { destination: 'acme', delivery_key: 'leaving' });
  await page.goto(`/jobs/${leaving.job}`);
  await sees(page, 'is being sent');
  assert.equal(await page.getByRole('button', { name: /cancel/i, includeHidden: true }).count(), 0);
  await search(page, 'partner:acme');
  await follow(page, 'Cancel these');
  await sees(page, /too late to cancel: 1 job.*would be canceled: 1 job/);
  await post(page, `/jobs/${gone.job}/cancellations`, {});
  await Promise.all(['new-1', 'new-2'].map((key) => queue(page, key)));
  await fill(page, { Reason: 'Wrong month' });
  await press(page, 'Cancel them');
  await sees(page, 'Had been canceled already: 1 job. Too late: 1 job.');
  await sees(page.getByRole('row', { name: /^leaving Too late/ }), 'may reach the partner');
  assert.equal(await page.getByRole('row', { name: /Waiting|new-/ }).count(), 0);
}

/** Begins at the link in a mail about a failed export, whose cause has been fixed since. */
export async function missedFile(page) {
  await sees(page.getByRole('region', { name: 'What happened' }), 'division by zero');
  // The day of the run, which need not be today any more.
  const day = `/?date=${(await page.locator('dd time').first().getAttribute('datetime')).slice(0, 10)}`;
  const summary = page.getByRole('region', { name: 'How the day went' });
  await page.goto(day);
  await sees(summary, '1 file went wrong.');
  await sees(page, 'division by zero');
  await accessible(page);
  await follow(page.getByRole('row', { name: /Failed/ }), /^acme, orders-/);
  await press(page, /^Retry$/);
  await becomes(page, 'Delivered');
  await unfold(page, 'What you can tell');
  await press(page, 'Copy the receipt');
  assert.match(await page.evaluate('navigator.clipboard.readText()'), /^Delivered .* to \/orders-\d+\.csv: 1 row, /);
  await page.goto(day);
  await sees(summary, 'The only file due is delivered.');
  assert.match(await summary.getAttribute('class'), /\bgood\b/);
  assert.match(await download(page), /"acme","orders-\d+","orders-\d+\.csv","Delivered"/);
  await page.goto('/partners');
  await page.getByRole('link', { name: 'The only file due is delivered' }).waitFor();
  await follow(page, 'acme');
  await sees(page, /[01] of 1 in the last 30 days/);
}

export async function decisions(page) {
  await page.goto('/');
  await sees(inbox(page), 'fsync is off');
  const rows = inbox(page).getByRole('listitem');
  assert.match(
    (await rows.allInnerTexts()).join(' '),
    /^Failed\s+acme, unsent.*Failed\s+acme, late.*It was rejected.*Finding/s,
  );
  await fitsEachScreen(page, 'inbox');
  const finding = rows.filter({ hasText: 'fsync is off' });
  await press(finding, 'Snooze…');
  await confirm(page, { Reason: 'It is a test' }, /^Done/);
  await finding.waitFor({ state: 'detached' });
  await press(rows.first(), 'Retry…');
  await submit(page);
  await follow(page, 'Open the new job');
  await becomes(page, 'Delivered');
  await unfold(page, 'What you can tell');
  await press(page, 'Copy the receipt');
  const receipt = await page.evaluate('navigator.clipboard.readText()');
  assert.match(receipt, /^Delivered \w+day .* UTC, to \/unsent\.csv: 2 rows, checksum verified\.$/);
  await follow(page, 'Print the receipt');
  await sees(page, 'SHA-256');
  await accessible(page);
  await page.emulateMedia({ media: 'print' });
  const printed = await page.locator('body').innerText();
  assert(printed.startsWith('Delivery receipt') && printed.includes(receipt) && !printed.includes('Print'), printed);
  await page.emulateMedia({ media: null });

  await open(page, 'late');
  await press(page, 'Create a new job');
  await fill(page.getByRole('dialog'), { 'Delivery key': 'late-again' });
  await submit(page);
  await sees(page.locator('.headline'), /^Delivered .* to acme: 2 rows/);
  await search(page, 'late');
  await page.getByRole('checkbox', { name: 'Select all' }).check();
  await act(page, 'Give up', { Reason: 'Too late' }, /^Done for 1 of 2 jobs.*nothing to give up.*no longer needs/s);
  await page.getByRole('row', { name: /acme, late Closed\s*It was given up/ }).waitFor();

  await queue(page, 'later');
  await open(page, 'later');
  await unfold(page, 'Other actions');
  await press(page, 'Change the job');
  await page.getByRole('dialog').getByLabel('New start time').fill('2998-03-04T05:06');
  await confirm(page, {}, /^Done/);
  await sees(page, '4 Mar 2998, 05:06');

  await open(page, 'sent');
  await act(page, 'Settle as not delivered', DECIDED);
  await becomes(page, 'Failed');
}

export async function searches(page) {
  for (let number = 1; number <= 52; number++) await queue(page, String(number).padStart(4, '0'));
  await page.goto('/');
  await page.keyboard.type('gj');
  await page.waitForURL(/jobs/);
  await page.keyboard.type('/since:7d partner:ac');
  for (const key of ['ArrowDown', 'Enter', 'Enter']) await page.keyboard.press(key);
  await page.waitForURL(/q=since%3A7d\+partner%3Aacme/);
  assert.equal(await page.locator('tbody tr').count(), 50);
  const lines = (await download(page)).trimEnd().split('\r\n');
  assert(lines.length === 53 && lines[1].startsWith(`"'0052","Queued","acme"`), lines[1]);
  await follow(page, 'Next page');
  await sees(page, '0001');
  assert.deepEqual(await page.locator('tbody a').allInnerTexts(), ['acme, 0002', 'acme, 0001']);
  await page.getByText('Save this view').click();
  await fill(page, { Name: 'This week' });
  await press(page, 'Save in this browser');
  for (const [text, rows] of [
    ['004', 11],
    ['before:yesterday', 0],
    ['STATE:failed', 0],
    ['by:rosa key:0007', 1],
    ['%', 0],
  ]) {
    await search(page, text);
    assert.equal(await page.locator('tbody tr').count(), rows, text);
  }
  await search(page, 'since:soon');
  await sees(page, 'not a valid time');
  await follow(page, 'This week');
  await sees(page, '0052');
  await queue(page, 'arrives-live');
  await sees(page, 'arrives-live');

  const background = () => page.evaluate('getComputedStyle(document.body).backgroundColor');
  const light = await background();
  await page.locator('summary', { hasText: 'rosa' }).click();
  await press(page, 'Dark or light');
  await page.reload();
  assert.notEqual(await background(), light);
}

/** Follows `searches`, whose jobs it selects. */
export async function selections(page) {
  await search(page, '005');
  await sees(page, 'Jobs with “005” in their key');
  await page.getByRole('checkbox', { name: 'Select all' }).focus();
  for (const key of ['Space', 'ArrowDown', 'Space']) await page.keyboard.press(key);
  await sees(page, '3 selected');
  await queue(page, '005-new');
  await sees(page, '005-new');
  assert.equal(await page.locator('tbody :checked').count(), 3);
  await accessible(page);
  await post(page, '/jobs/0050/cancellations', {});
  for (const key of ['Enter', 'Enter']) await page.keyboard.press(key);
  await sees(page, '3 selected: 0051, 0050, 0005');
  await confirm(page, { Reason: 'Wrong month' }, /0051\s+Canceled.*0050\s+Had been canceled.*0005\s+Canceled/s);
  await page.locator('#selection').waitFor({ state: 'hidden' });
  await search(page, '005 state:queued');
  assert.deepEqual(await page.locator('tbody a').allInnerTexts(), ['acme, 005-new', 'acme, 0052']);
}

export async function times(page) {
  await page.goto('/new?destination=acme');
  await page.getByText('Times', { exact: true }).first().click();
  const start = page.locator('[name=not_before]').first();
  await sees(page, 'In your time zone, Europe/Berlin');
  for (const [time, said, isValid] of [
    ['2999-01-04T11:36', /Friday,? 4 January 2999.*11:36/, true],
    ['2020-01-04T11:36', 'the job starts at once', true],
    ['2030-10-27T02:30', 'the first is meant', true],
    ['2030-03-31T02:30', 'does not exist in Europe/Berlin', false],
  ]) {
    await start.fill(time);
    await page.locator('[name=not_before] + small', { hasText: said }).waitFor();
    assert.equal(await start.evaluate((input) => input.validity.valid), isValid);
  }
}

export async function partners(page) {
  await follow(page, 'Partners');
  await follow(page, 'acme');
  await follow(page, 'Setup');
  await sees(page, 'Final names stay visible for at least');
  await sees(page, 'Their host key');
  await act(page, 'Preview', {}, /preview\.csv.*2 rows.*2,Jürg/s);
  await act(page, 'Check the server', {}, /check passed/);
  await act(page, 'Disable', { Reason: 'Maintenance' });
  await becomes(page, 'Disabled');
  await act(page, 'Resume', { Reason: 'It is over' });
  await press(page, 'Run now…');
  await sees(page.getByRole('dialog'), 'all rows that the query returns now');
  await submit(page);
  await becomes(page, 'Delivered');
  for (const [key, button] of [
    ['built', 'Build and send'],
    ['uploaded', 'Upload and send'],
  ]) {
    await page.goto('/new?destination=acme');
    await page
      .locator('[type=file]')
      .setInputFiles({ name: 'a.csv', mimeType: 'text/csv', buffer: Buffer.from('from a browser') });
    await fill(page.locator('form', { hasText: button }), { 'Delivery key': key });
    await press(page, button);
    await becomes(page, 'Delivered');
  }
  await search(page, 'UPLOADED.csv');
  await sees(page.locator('tbody'), 'uploaded.csv');
}

export async function rows(page) {
  await page.goto('/partners/acme?tab=rows');
  await act(page, 'Skip rows', { Keys: '5', Reason: 'It was sent by hand' }, /would record 1 row/);
  await page.reload();
  for (const [name, key, answer] of [
    ['Skip rows', '5', /Recorded 1 row/],
    ['Resend rows', '2', /Marked 1 row/],
  ]) {
    await press(page, `${name}…`);
    await page.getByRole('dialog').getByLabel('Dry run').uncheck();
    await confirm(page, { Keys: key, Reason: 'They asked for it' }, answer);
  }
  await search(page, '5');
  await sees(page.getByRole('row', { name: /Written off/ }), 'They asked for it');
}

export async function balance(page) {
  await page.goto('/partners/acme');
  await act(page, 'Balance now', {}, /1 row is owed \(older than/);
  await page.reload();
  await sees(page.getByRole('figure'), /1 owed\s*7 EUR/);
  await follow(page, 'List the owed rows');
  await sees(page.getByRole('region', { name: 'Results' }), '1 row for 7 EUR');
  await accessible(page);
  await follow(page.getByRole('row', { name: /Older than/ }), 'acme');
  await act(page, 'Send the older rows', { Reason: 'It was entered late' }, /include 1 row/);
}

export async function answers(page) {
  await page.goto('/answers');
  await fitsEachScreen(page, 'answers');
  await follow(page, 'out/genuine.pgp');
  await sees(page, 'Signed by');
  await fitsEachScreen(page, 'answer');
  await follow(page, 'monday');
  await sees(page, 'Answers: 1,998 of 2,000 accepted');
  await fitsEachScreen(page, 'answered-job');
  // A refresh keeps the rows. The test then finds only one reading of them in the audit.
  for (const _ of [1, 2]) await page.waitForResponse(/shown=refused/);
  await sees(page.getByRole('row', { name: /R-7/ }), 'Closed & <b>gone');
  await sees(page.getByRole('row', { name: /R-7/ }), 'Supplier 7');
  await sees(page, 'These are the values from which the file was built');
  await page.getByLabel('Select all').check();
  await press(page, 'Retry selected…');
  await confirm(page, { Reason: 'They have new accounts' }, /^Done.*2 refused rows/s);
  await page.goto('/partners/acme');
  await follow(page, 'Statement');
  await sees(page, 'Statement for acme');
  await fitsEachScreen(page, 'statement');
}

export async function finance(page) {
  await search(page, 'PO-9999');
  await sees(page, /Rows can be found by id .* number/);
  await search(page, 'po-4711');
  await fitsEachScreen(page, 'found-row');
  await follow(page.getByRole('row', { name: /Payee 1/ }), /^1$/);
  await becomes(page, /Payee 1\s+Accepted/);
  await sees(page, 'PO-4711');

  await page.goto('/');
  await follow(inbox(page), 'Review');
  await sees(page, '2 rows that acme refused need a decision');
  const [closed, duplicate] = [/Corrected/, /Payee 3/].map((name) => page.getByRole('row', { name }));
  assert.match(await closed.innerText(), /20 EUR.*account is closed.*AC04/s);
  assert.match(await duplicate.innerText(), /30 EUR.*duplicate.*AM05.*Select all leaves it out/s);
  await page.getByLabel('Select all').check();
  await sees(page, '1 selected');
  assert(await closed.getByRole('checkbox').isChecked());
  await sees(page, /today's values/);
  await fitsEachScreen(page, 'refused-rows');
  assert.match(await download(page), /"payee","number",Row key,Date,.*\r\n2,20,"EUR",.*"'=Corrected","PO-4712"/);
  await press(page, 'Retry selected…');
  await confirm(page, { Reason: 'They have a new account' }, /^Done.*1 refused row \(total 20 EUR\)/s);
  await sees(closed, 'retried');

  await follow(duplicate, /^3$/);
  await becomes(page, 'Refused');
  await sees(page, 'calls it a duplicate');
  await fitsEachScreen(page, 'row');
  await press(page, 'Give up this row…');
  await confirm(page, { Reason: 'It was paid last week' }, /^Done.*Written off.*1 row \(total 30 EUR\)/s);
  await becomes(page, 'Written off');
  await sees(page.locator('.timeline'), /written off by .*It was paid last week/);
}

export async function figures(page) {
  await page.goto('/');
  await sees(inbox(page).locator('.amount'), /^70.00 USD$/);
  await fitsEachScreen(page, 'open-amount');
  await follow(inbox(page), 'Review');
  const shown = await page.locator('#figures').innerText();
  assert.match(shown, /Accepted\s+10.00.*Refused\s+120.00.*Returned\s+20.00.*off\s+30.00.*open\s+70.00 USD\s+2 rows/s);
  await unfold(page, 'Timeline');
  await sees(page.locator('#timeline'), /was delivered.*wrote rows off.*paid by check.*sent again.*corrected/s);
  for (const part of ['.opening', '#verdict', '#timeline']) {
    assert.doesNotMatch(await page.locator(part).innerText(), /[0-9a-f]{32}|orker|SHA-256|Total:/);
  }
  await fitsEachScreen(page, 'figures');
  await page.goto('/partners/acme');
  await follow(page, 'Statement');
  const link = await page
    .getByRole('link', { name: /^30.00 USD/ })
    .first()
    .getAttribute('href');
  assert.match(new URL(link, page.url()).searchParams.get('q'), /^destination:acme month:[-\d]{7} state:written-off$/);
  await fitsEachScreen(page, 'statement-with-returns');
}

export async function rowLists(page) {
  const results = page.getByRole('region', { name: 'Results' });
  await search(page, 'partner:acme Smith & Sons');
  await sees(results, '130 rows for 21,515 EUR');
  await follow(page, 'Largest amount');
  assert.match(await page.locator('tbody tr').first().innerText(), /230\s+Smith & Sons\s+230 EUR\s+Accepted/);
  await follow(page, 'Next page');
  await sees(page, 'Rows 101 to 130');
  assert.equal((await download(page)).trim().split('\r\n').length, 1 + 130);

  await follow(page.getByRole('navigation', { name: 'Sections' }), 'Rows');
  await follow(page, /169 The account is closed/);
  await follow(page, 'Largest amount');
  await page.getByLabel('Select all').check();
  await page.getByLabel(/^Select 149 /).uncheck();
  await sees(page, '168 selected (69 on other pages)');
  await fitsEachScreen(page, 'rows');
  await press(page, 'Retry selected…');
  await sees(page.getByRole('dialog'), 'The rows are in 2 deliveries');
  const reloaded = page.waitForEvent('load');
  await confirm(page, { Reason: 'They have new accounts' }, /Done.*148 refused rows/s);
  await reloaded;

  await follow(page, 'All reasons');
  await page.getByLabel('Select all').check();
  await sees(page, /^26 selected$/);
  await press(page, 'Give up selected…');
  await confirm(page, { Reason: 'They were paid by hand' }, /Done.*25 rows/s);
}

export async function droppedPayment(page) {
  await open(page, 'pay');
  const payment = page.getByRole('row', { name: /Payee 3/ });
  await sees(payment, 'On hold');
  await fitsEachScreen(page, 'held-rows');
  await press(payment, 'Give up…');
  await confirm(page, { Reason: 'The invoice is disputed' }, /^Done.*1 row \(total 30 EUR\)/s);
  await payment.waitFor({ state: 'detached' });
  await follow(page.getByRole('row', { name: /Payee 4/ }), /^4$/);
  await loaded(page.getByRole('button', { name: 'Give up this row…' }));
}

export async function lostFile(page) {
  await open(page, 'tuesday');
  await press(page, /^Check for the file$/);
  await sees(page.getByRole('region', { name: 'What happened' }), 'no file with that name');
  await fitsEachScreen(page, 'lost-file');
  await press(page, 'Resend…');
  await sees(page.getByRole('dialog').locator('.plan'), "with today's values");
  await confirm(page, { Reason: 'They deleted it unread' }, /^Done/);
  await loaded(page.getByRole('button', { name: 'Run now…' }));
}

export async function deadLetters(page) {
  await page.goto('/');
  await page.locator('a[href*=dead-letters]').first().click();
  await act(page, 'Replay', { Reason: 'The receiver is back' }, /^Done|^Requested/);
}

export async function tokens(page) {
  await open(page, 'built');
  const permalink = page.url();
  await page.goto('/system/tokens');
  await press(page, 'New token');
  await page.getByRole('checkbox', { name: 'reader' }).check();
  const [token] = (await confirm(page, { Name: 'visitor' }, /not shown again/)).match(/\S{30,}/);
  await page.locator('summary', { hasText: 'rosa' }).click();
  await press(page, 'Sign out');
  await sees(page, 'Signed out');
  await page.goto(permalink);
  await accessible(page);
  await signIn(page, token);
  await page.waitForURL(permalink);
  await unfold(page, 'Other actions');
  await sees(page, 'Needs the role reconciler');
  assert.equal((await page.request.get('/system/tokens')).status(), 403);
}

export async function everyPage(page) {
  await open(page, 'PO-4711');
  const own = {
    day: '/',
    charts: '/charts?period=1h',
    job: page.url(),
    partner: '/partners/harbor',
    setup: '/partners/harbor?tab=setup',
    new: '/new?destination=harbor',
  };
  const others = [
    'jobs',
    'jobs/cancel',
    'partners',
    'audit',
    'system',
    'system/dead-letters',
    'system/tokens',
    'system/database',
  ];
  for (const [name, path] of [...Object.entries(own), ...others.map((path) => [path.replace('/', '-'), `/${path}`])]) {
    await page.goto(path);
    await fitsEachScreen(page, name);
  }
}
