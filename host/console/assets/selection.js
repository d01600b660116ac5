// Keeps the selected rows of a list, also while the page is refreshed, and hands them to the form of a bulk action.

const MOST_NAMED = 8;
/** @type {Map<string, string>} The name of each selected row, by its id. */
const selected = new Map();
/** After Select all in a table that has further pages, their rows are selected too. */
let hasOtherPages = false;
/** The id of the row that was clicked last, where a range begins. */
let anchor = '';

const boxes = () => [...document.querySelectorAll('input')].filter((input) => 'choice' in input.dataset);

/** The boxes that Select all ticks. */
const usualBoxes = () => boxes().filter((box) => !('apart' in box.dataset));

/** The search of a table of rows, and how many rows on its other pages can be selected. */
function otherPages() {
  const table = document.querySelector('[data-found]');
  if (!(table instanceof HTMLElement)) return { search: undefined, count: 0 };
  return { search: table.dataset.search, count: Math.max(0, Number(table.dataset.found) - usualBoxes().length) };
}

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
  for (const box of all) box.checked = selected.has(box.value);
  const shown = all.filter((box) => box.checked).length;
  hasOtherPages &&= shown > 0;
  const others = hasOtherPages ? otherPages().count : 0;
  const head = document.getElementById('select-all');
  if (head instanceof HTMLInputElement) {
    head.checked = shown > 0 && usualBoxes().every((box) => box.checked);
    head.indeterminate = shown > 0 && !head.checked;
  }
  document.getElementById('selection')?.toggleAttribute('hidden', selected.size === 0);
  const count = document.getElementById('selection-count');
  const gone = selected.size > shown ? ` (${selected.size - shown} no longer on this page)` : '';
  const text = `${selected.size + others} selected${others ? ` (${others} on other pages)` : gone}`;
  // A screen reader would repeat the count at every refresh.
  if (count && count.textContent !== text) count.textContent = text;
}

export function clearSelection() {
  selected.clear();
  showSelection();
}

/** Fixes the jobs or rows that a form is about, and names the first of them. @param {Element} dialog */
export function putSelectionInto(dialog) {
  const names = dialog.querySelector('[data-selection]');
  const known = dialog.querySelector('[name=known]');
  if (!(names instanceof HTMLElement && known instanceof HTMLInputElement)) return;
  const { search, count } = hasOtherPages ? otherPages() : { search: undefined, count: 0 };
  const unselected = boxes().flatMap((box) => (box.checked ? [] : [box.value]));
  known.value = JSON.stringify({
    ...JSON.parse(known.value),
    [names.dataset.selection ?? '']: [...selected.keys()],
    ...(search === undefined ? {} : { search, unselected }),
  });
  const named = [...selected.values()].slice(0, MOST_NAMED);
  const rest = selected.size + count - named.length;
  names.textContent = `${selected.size + count} selected: ${named.join(', ')}${rest ? `, and ${rest} more` : ''}`;
}

document.addEventListener('click', ({ target, shiftKey }) => {
  if (target instanceof HTMLElement && target.id === 'selection-clear') {
    clearSelection();
    document.getElementById('select-all')?.focus();
  }
  if (!(target instanceof HTMLInputElement)) return;
  const all = boxes();
  if (target.id === 'select-all') {
    hasOtherPages = target.checked;
    select(target.checked ? usualBoxes() : all, target.checked);
  }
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
