// Completes the word that is being typed into the search, and keeps views in this browser.

export function enhanceSearch() {
  const input = document.getElementById('search');
  const list = document.getElementById('completions');
  if (input instanceof HTMLInputElement && list) complete(input, list);
  showViews();
  const form = document.getElementById('save-view');
  if (!(form instanceof HTMLFormElement)) return;
  form.addEventListener('submit', (event) => {
    event.preventDefault();
    const address = new URL(location.href);
    address.searchParams.delete('cursor');
    keepViews(views().set(String(new FormData(form).get('view')), address.search));
    form.closest('details')?.removeAttribute('open');
  });
}

/** @param {HTMLInputElement} input @param {HTMLElement} list */
function complete(input, list) {
  /** @type {string[]} */
  const terms = JSON.parse(input.dataset.terms ?? '[]');
  /** @type {string[]} */
  let offered = [];
  let chosen = -1;

  function draw() {
    const options = offered.map((term, index) =>
      Object.assign(document.createElement('li'), {
        id: `completion-${index}`,
        role: 'option',
        ariaSelected: String(index === chosen),
        textContent: term,
      }),
    );
    list.replaceChildren(...options);
    list.hidden = offered.length === 0;
    input.ariaExpanded = String(!list.hidden);
    input.setAttribute('aria-activedescendant', options[chosen]?.id ?? '');
  }

  function offer() {
    const word = input.value.split(' ').at(-1)?.toLowerCase() ?? '';
    offered = terms
      .filter((term) =>
        word ? term !== word && term.toLowerCase().replace('"', '').includes(word) : term.endsWith(':'),
      )
      .slice(0, 10);
    chosen = -1;
    draw();
  }

  function close() {
    offered = [];
    draw();
  }

  /** @param {string} term */
  function take(term) {
    input.value = input.value.slice(0, input.value.lastIndexOf(' ') + 1) + term + (term.endsWith(':') ? '' : ' ');
    offer();
  }

  input.addEventListener('input', offer);
  input.addEventListener('click', offer);
  input.addEventListener('blur', close);
  input.addEventListener('keydown', (event) => {
    if (event.key === 'ArrowDown' || event.key === 'ArrowUp') {
      if (list.hidden) offer();
      chosen = Math.max(-1, Math.min(offered.length - 1, chosen + (event.key === 'ArrowDown' ? 1 : -1)));
      draw();
    } else if ((event.key === 'Enter' || event.key === 'Tab') && offered[chosen]) take(offered[chosen]);
    else if (event.key === 'Escape') close();
    else return;
    event.preventDefault();
  });
  list.addEventListener('mousedown', (event) => {
    event.preventDefault();
    if (event.target instanceof HTMLLIElement) take(event.target.textContent ?? '');
  });
}

/** @returns {Map<string, string>} The query of each view, by its name. */
const views = () => new Map(JSON.parse(localStorage.getItem('views') ?? '[]'));

/** @param {Iterable<[string, string]>} all */
function keepViews(all) {
  localStorage.setItem('views', JSON.stringify([...all]));
  showViews();
}

function showViews() {
  for (const old of document.querySelectorAll('#views .saved')) old.remove();
  for (const [name, query] of views()) {
    const link = Object.assign(document.createElement('a'), {
      className: 'saved',
      href: `/jobs${query}`,
      textContent: name,
    });
    if (query === location.search) link.ariaCurrent = 'true';
    const remove = Object.assign(document.createElement('button'), {
      className: 'saved quiet',
      ariaLabel: `Remove the view ${name}`,
      textContent: '×',
    });
    remove.addEventListener('click', () => keepViews([...views()].filter(([other]) => other !== name)));
    document.getElementById('views')?.append(link, remove);
  }
}
