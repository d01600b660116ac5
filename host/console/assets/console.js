// Keeps a page fresh, and sends its forms. All markup comes from the host.
import { enhanceSearch } from './search.js';
import { clearSelection, putSelectionInto, showSelection } from './selection.js';
import { explainTimes } from './times.js';

const dialog = document.querySelector('dialog');
const liveButton = document.getElementById('live');
/** The button whose form the dialog shows. */
let opener = '';
let latestRefresh = 0;
/** The dialog's latest request for its plan. */
let planning = Promise.resolve();

/** @param {string} html */
const parse = (html) => new DOMParser().parseFromString(html, 'text/html');

/** @param {string} name @param {string} value */
function remember(name, value) {
  // biome-ignore lint/suspicious/noDocumentCookie: older browsers have no other way
  document.cookie = `${name}=${value}; Path=/; Max-Age=31536000; SameSite=Lax`;
}

/** @param {Element} form @param {string} text */
function notice(form, text) {
  form
    .querySelector('.answer')
    ?.replaceChildren(Object.assign(document.createElement('p'), { className: 'note warn', textContent: text }));
}

const isPaused = () => sessionStorage.getItem('paused') === location.href;

/** @param {() => boolean} isWanted Asked again when the answer is there. */
async function refresh(isWanted = () => true) {
  if (!isWanted()) return;
  const own = ++latestRefresh;
  const stale = document.getElementById('stale');
  // Each reading of these parts is in the audit, so the host leaves them empty, and they stay as they are.
  const audited = document.querySelectorAll('[data-audited]');
  const address = new URL(location.href);
  for (const { id } of audited) address.searchParams.append('shown', id);
  try {
    const response = await fetch(address, { signal: AbortSignal.timeout(20_000) });
    const fresh = parse(await response.text());
    if (own !== latestRefresh || !isWanted()) return;
    if (!response.ok || fresh.getElementById('sign-in')) {
      stale?.replaceChildren(
        `This page is no longer up to date: ${response.ok ? 'your sign-in has ended' : 'the host cannot show it now'}. Load it again.`,
      );
      return;
    }
    for (const part of audited) fresh.getElementById(part.id)?.replaceWith(part.cloneNode(true));
    for (const part of document.querySelectorAll('[data-live]')) {
      const next = fresh.getElementById(part.id);
      if (next)
        Idiomorph.morph(part, next, {
          callbacks: {
            beforeAttributeUpdated: (name) => name !== 'open',
            // A form without a dialog keeps its refusal, and its key for another try.
            beforeNodeMorphed: (old) =>
              !(old instanceof Element && old.matches('[data-direct] [data-key]:not(:has([data-done]))')),
          },
        });
    }
    showSelection();
    stale?.replaceChildren();
    withdrawIfGone();
  } catch {
    stale?.replaceChildren('This page is no longer up to date: the host does not answer.');
  }
}

function withdrawIfGone() {
  const form = dialog?.querySelector('form');
  // Once it was sent, it may be what changed the page.
  if (!form || document.getElementById(opener) || form.dataset.key) return;
  notice(form, 'Something changed while this dialog was open. Close it to see the current status.');
  form.querySelector('.primary')?.setAttribute('disabled', '');
}

/** @param {HTMLFormElement} form */
const fieldsOf = (form) => new URLSearchParams([...new FormData(form)].map(([name, value]) => [name, String(value)]));

const newKey = () => crypto.getRandomValues(new Uint32Array(4)).join('-');

/** Shows what the form of a verb would do, once its choices are made. @param {HTMLFormElement} form */
function showPlan(form) {
  const place = form.querySelector('.plan');
  if (!place || form.querySelector(':is(select, [type=radio], [type=checkbox], [name=job]):invalid')) return;
  const body = fieldsOf(form);
  body.delete('confirm');
  body.set('dry_run', 'on');
  if (body.has('reason')) body.set('reason', 'a dry run');
  planning = planning
    .then(() => fetch(form.action, { method: 'POST', body, headers: { 'Idempotency-Key': newKey() } }))
    .then((response) => (response.ok ? response.text() : Promise.reject(response.status)))
    .then((html) => place.replaceChildren(...parse(html).body.childNodes))
    .then(() => {
      // A plan or a refusal can ask for a field that is folded away.
      if (form.querySelector('.bad') || place.textContent?.includes('--cannot-upload'))
        form.querySelector('details')?.setAttribute('open', '');
    })
    .catch(() => place.replaceChildren('The preview of this action could not be loaded.'));
}

/** @param {HTMLFormElement} form */
function submit(form) {
  const fields = fieldsOf(form);
  const inputs = [...form.querySelectorAll('input')];
  for (const input of inputs.filter(({ type, value }) => type === 'datetime-local' && value)) {
    fields.set(input.name, new Date(input.value).toISOString());
  }
  const picker = inputs.find(({ type }) => type === 'file');
  const file = picker?.files?.[0];
  if (file && file.size > Number(picker.dataset.mostMib) * 2 ** 20) {
    notice(form, `The file has more than ${picker.dataset.mostMib} MiB, which is this destination's limit.`);
    return;
  }
  if (file) fields.set('file_name', file.name);
  // A second click sends the same key, so that the host does the work once.
  form.dataset.key ??= newKey();
  const request = new XMLHttpRequest();
  request.open('POST', file ? `${form.action}&${fields}` : form.action);
  request.setRequestHeader('Idempotency-Key', form.dataset.key);
  if (file)
    request.upload.onprogress = ({ loaded, total }) =>
      notice(form, `Uploading: ${Math.floor((100 * loaded) / total)} %`);
  request.onloadend = () => answered(form, request);
  form.dataset.busy = 'yes';
  notice(form, 'Working…');
  request.send(file ?? fields);
}

/** @param {HTMLFormElement} form @param {XMLHttpRequest} request */
function answered(form, request) {
  delete form.dataset.busy;
  if (request.status === 200)
    form.querySelector('.answer')?.replaceChildren(...parse(request.responseText).body.childNodes);
  else if (request.status === 401) notice(form, 'Your sign-in has ended, and nothing was done. Load the page again.');
  else if (request.status >= 400 && request.status < 500)
    notice(form, `The host did not accept the request (${request.status} ${request.statusText}).`);
  else
    notice(
      form,
      'The host did not respond, so it is not known whether this was done. It is safe to submit this form again.',
    );
  if (request.status === 200 && dialog?.contains(form) && !form.querySelector('[data-done]')) showPlan(form);
  if (form.querySelector('[data-selection]') && form.querySelector('[data-done]')) clearSelection();
  const next = form.querySelector('[data-follow], [data-direct] [data-done] a');
  if (next instanceof HTMLAnchorElement) location.assign(next.href);
  else if (liveButton) refresh();
  const close = form.querySelector('[data-close]');
  // A preview is read from its top.
  const preventScroll = form.hasAttribute('data-on-opening');
  if (close instanceof HTMLElement && form.querySelector('[data-done]')) close.focus({ preventScroll });
}

/** @param {HTMLButtonElement} button */
async function clicked(button) {
  if ('open' in button.dataset && dialog) {
    opener = button.id;
    dialog.replaceChildren(...(button.nextElementSibling?.cloneNode(true).childNodes ?? []));
    dialog.ariaLabel = button.textContent;
    putSelectionInto(dialog);
    explainTimes(dialog);
    dialog.showModal();
    const form = dialog.querySelector('form');
    if (form && 'onOpening' in form.dataset) submit(form);
    else if (form) showPlan(form);
  } else if ('close' in button.dataset) {
    dialog?.close();
  } else if ('copy' in button.dataset && button.previousElementSibling) {
    try {
      await navigator.clipboard.writeText(button.previousElementSibling.textContent ?? '');
      button.textContent = 'Copied';
    } catch {
      getSelection()?.selectAllChildren(button.previousElementSibling);
      button.textContent = 'Press Ctrl+C';
    }
  } else if ('print' in button.dataset) {
    print();
  } else if (button.id === 'theme') {
    const root = document.documentElement.dataset;
    const isDark = root.theme ? root.theme === 'dark' : matchMedia('(prefers-color-scheme: dark)').matches;
    root.theme = isDark ? 'light' : 'dark';
    remember('waybill_theme', root.theme);
  } else if (button === liveButton) {
    sessionStorage.setItem('paused', isPaused() ? '' : location.href);
    showPause();
  }
}

function showPause() {
  liveButton?.replaceChildren(isPaused() ? 'Paused: resume updates' : 'Pause updates');
}

function keepFresh() {
  setTimeout(
    () => refresh(() => !isPaused() && !document.hidden).then(keepFresh),
    Number(liveButton?.dataset.seconds) * 1000,
  );
}

document.addEventListener('click', ({ target }) => {
  if (!(target instanceof Element)) return;
  for (const menu of document.querySelectorAll('.menu[open]')) if (!menu.contains(target)) menu.removeAttribute('open');
  const button = target.closest('button');
  if (button) clicked(button);
});

document.addEventListener('submit', (event) => {
  if (!(event.target instanceof HTMLFormElement && 'action' in event.target.dataset)) return;
  event.preventDefault();
  const form = event.target;
  if (form.dataset.busy) return;
  form.dataset.busy = 'yes';
  planning.then(() => {
    delete form.dataset.busy;
    submit(form);
  });
});

dialog?.addEventListener('change', ({ target }) => {
  const form = target instanceof Element && !target.matches('[name=reason], [name=evidence]') && target.closest('form');
  if (form) showPlan(form);
});

// A page that does not refresh itself would still offer what has just been done.
dialog?.addEventListener('close', () => {
  if (document.querySelector('[data-reloads]') && dialog.querySelector('[data-done]')) location.reload();
});

let previousKey = '';
document.addEventListener('keydown', (event) => {
  if (
    dialog?.open ||
    event.ctrlKey ||
    event.metaKey ||
    event.altKey ||
    document.activeElement?.matches('input:not([type=checkbox]), textarea, select')
  )
    return;
  /** @param {string} key */
  const section = (key) => [...document.links].find((link) => link.dataset.key === key)?.href;
  const search = document.getElementById('search');
  const to = previousKey === 'g' && section(event.key);
  previousKey = event.key;
  if (to) location.assign(to);
  if (event.key !== '/' || !dialog) return;
  event.preventDefault();
  if (search) search.focus();
  else location.assign(`${section('j')}#search`);
});

const zone = Intl.DateTimeFormat().resolvedOptions().timeZone;
const isNewZone = !document.cookie.includes(`waybill_zone=${zone}`);
remember('waybill_zone', zone);

// A link that was opened before signing in leads to its page afterwards.
const wanted = sessionStorage.getItem('wanted');
if (document.getElementById('sign-in') && !location.pathname.startsWith('/log'))
  sessionStorage.setItem('wanted', location.href);
if (dialog) sessionStorage.removeItem('wanted');
if (dialog && wanted && wanted !== location.href && location.pathname === '/') location.replace(wanted);
else if (dialog && isNewZone) refresh();

if (liveButton) keepFresh();
showPause();
showSelection();
enhanceSearch();
explainTimes(document);
