// Says back what a field for a time was taken to mean, in the browser's zone. A time that does not exist there is refused.

const zone = Intl.DateTimeFormat().resolvedOptions().timeZone;
const inWords = new Intl.DateTimeFormat('en-GB', {
  weekday: 'long',
  day: 'numeric',
  month: 'long',
  year: 'numeric',
  hour: '2-digit',
  minute: '2-digit',
  timeZoneName: 'short',
});
const MINUTE = 60_000;

/** @type {Record<string, string>} What it means if a field's time has passed. */
const IF_PAST = {
  not_before: 'This time has passed, so the job starts at once.',
  deadline: 'This time has passed, so the job is late at once.',
  not_after: 'This time has passed, so the job is rejected and nothing is sent.',
};

/** What a clock in the browser's zone shows, written as in a field. @param {number} time */
const onTheClock = (time) => new Date(time - new Date(time).getTimezoneOffset() * MINUTE).toISOString().slice(0, 16);

/** @param {HTMLInputElement} input @returns {[tone: string, text: string]} */
function reading(input) {
  if (!input.value) return ['', `In your time zone, ${zone}.`];
  const time = new Date(input.value).getTime();
  const typed = input.value.slice(0, 16);
  if (Number.isNaN(time)) return ['bad', 'The year must have four digits.'];
  if (onTheClock(time) !== typed) return ['bad', `This time does not exist in ${zone}, because the clocks skip it.`];
  const isDoubled = [30, 60, 120].some((minutes) => onTheClock(time + minutes * MINUTE) === typed);
  const warnings = [
    isDoubled && 'The clocks show this time twice on that day, and the first is meant.',
    time < Date.now() && IF_PAST[input.name],
  ].filter(Boolean);
  return [warnings.length > 0 ? 'warn' : '', [`${inWords.format(time)} (${zone}).`, ...warnings].join(' ')];
}

/** @param {ParentNode} within */
export function explainTimes(within) {
  for (const input of [...within.querySelectorAll('input')].filter(({ type }) => type === 'datetime-local')) {
    // A form that waits hidden for its button is copied into the dialog, and explained there.
    if (input.closest('[hidden]')) continue;
    const said = Object.assign(document.createElement('small'), { ariaLive: 'polite' });
    const explain = () => {
      const [tone, text] = reading(input);
      Object.assign(said, { className: tone && `note ${tone}`, textContent: text });
      input.setCustomValidity(tone === 'bad' ? text : '');
    };
    input.after(said);
    input.addEventListener('input', explain);
    // The browser cannot show a refusal in a field that is folded away.
    input.addEventListener('invalid', () => input.closest('details')?.setAttribute('open', ''));
    explain();
  }
}
