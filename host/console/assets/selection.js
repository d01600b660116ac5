// Keeps the selected rows of a list, also while the page is refreshed, and hands them to the form of a bulk action.

/** @type {Map<string, string>} The name of each selected row, by its id. */
const selected = new Map();
/** @type {Set<string>} The rows that the page has shown, so that a refresh does not preselect them again. */
const seen = new Set();
/** The id of the row that was clicked last, where a range begins. */
let anchor = '';

const boxes = () => [...document.querySelectorAll('input')].filter((input) => 'choice' in input.dataset);

/** @param {HTMLInputElement[]} some @param {boolean} isSelected */
function select(some, isSelected) {
  for (const box of some) {
    if (isSelected) selected.set(box.value, box.dataset.choice ?? '');
    else selected.delete(box.value);
  }
  showSelection();
}

export function showSelection() {
  const all = boxes();
  for (const box of all) {
    if ('preselected' in box.dataset && !seen.has(box.value)) selected.set(box.value, box.dataset.choice ?? '');
    seen.add(box.value);
    box.checked = selected.has(box.value);
  }
  const shown = all.filter((box) => box.checked).length;
  const head = document.getElementById('select-all');
  if (head instanceof HTMLInputElement) {
    head.checked = shown === all.length;
    head.indeterminate = shown > 0 && shown < all.length;
  }
  document.getElementById('selection')?.toggleAttribute('hidden', selected.size === 0);
  const count = document.getElementById('selection-count');
  const gone = selected.size > shown ? ` (${selected.size - shown} no longer on this page)` : '';
  const text = `${selected.size} selected${gone}`;
  // A screen reader would repeat the count at every refresh.
  if (count && count.textContent !== text) count.textContent = text;
}

export function clearSelection() {
  selected.clear();
  showSelection();
}

/** Fixes the jobs or rows that a form is about, and names each of them. @param {Element} dialog */
export function putSelectionInto(dialog) {
  const names = dialog.querySelector('[data-selection]');
  const known = dialog.querySelector('[name=known]');
  if (!(names instanceof HTMLElement && known instanceof HTMLInputElement)) return;
  known.value = JSON.stringify({ ...JSON.parse(known.value), [names.dataset.selection ?? '']: [...selected.keys()] });
  names.textContent = `${selected.size} selected: ${[...selected.values()].join(', ')}`;
}

document.addEventListener('click', ({ target, shiftKey }) => {
  if (target instanceof HTMLElement && target.id === 'selection-clear') {
    clearSelection();
    document.getElementById('select-all')?.focus();
  }
  if (!(target instanceof HTMLInputElement)) return;
  const all = boxes();
  if (target.id === 'select-all') select(all, target.checked);
  const own = all.indexOf(target);
  if (own < 0) return;
  const first = shiftKey ? all.findIndex((box) => box.value === anchor) : -1;
  select(first < 0 ? [target] : all.slice(Math.min(first, own), Math.max(first, own) + 1), target.checked);
  anchor = target.value;
});

// On a checkbox, the arrows move to the next row, Enter goes to the actions, and Escape clears the selection.
document.addEventListener('keydown', (event) => {
  const all = [...document.querySelectorAll('#select-all'), ...boxes()];
  const own = event.target instanceof Element ? all.indexOf(event.target) : -1;
  if (own < 0) return;
  const next = {
    ArrowDown: all[own + 1],
    ArrowUp: all[own - 1],
    Enter: document.querySelector('#selection button:enabled'),
  }[event.key];
  if (event.key === 'Escape') clearSelection();
  if (!(next instanceof HTMLElement)) return;
  event.preventDefault();
  next.focus();
});
