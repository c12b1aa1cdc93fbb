// Notebook UI: fetches the notes from the API, renders them, and polls every two seconds.
//
// A write can fail after it was applied, as when a server crashes before it responds. Each write is therefore safe to
// repeat, and is repeated until the API confirms or refuses it.

const PAGE = 10;
// The API's largest page.
const MAX_LIMIT = 100;
const REFRESH = 2000;
const RETRY_DELAY = 1000;
// It exceeds the load balancer's `timeout server`, for which a request may wait while a tier is down.
const TIMEOUT = 50000;

const list = document.querySelector("#notes");
const template = document.querySelector("#note");
const search = document.querySelector("#search");
const draft = document.querySelector("#draft");
const add = document.querySelector("#draft button");
const more = document.querySelector("#more");
const status = document.querySelector("#status");
const stale = document.querySelector("#stale");

// Number of notes to display; "Older notes" adds a page.
let shown = PAGE;
// Sequence number of the latest refresh. Responses to earlier ones are discarded.
let asked = 0;

/** A response with a 4xx status, which a repetition would not change. */
class Refusal extends Error {
  constructor(message, status) {
    super(message);
    this.status = status;
  }
}

/** Calls the API and returns the JSON body. Throws the API's error message on a non-2xx response. */
async function ask(path, options) {
  const response = await fetch(path, { ...options, signal: AbortSignal.timeout(TIMEOUT) });
  for (const step of document.querySelectorAll("#path [data-header]")) {
    step.textContent = response.headers.get(step.dataset.header) ?? "?";
  }
  if (response.ok) return response.status === 204 ? null : response.json();

  // The load balancer's own errors have no JSON body.
  const body = await response.json().catch(() => null);
  const message = body?.error?.message ?? (response.status === 413 ? "the note is too long" : `error ${response.status}`);
  throw response.status < 500 ? new Refusal(message, response.status) : new Error(message);
}

/** Sends a write until the API confirms or refuses it. The status line shows `activity` meanwhile. */
async function write(activity, path, options) {
  say(`${activity}…`);
  for (;;) {
    try {
      return await ask(path, options);
    } catch (error) {
      if (error instanceof Refusal) throw error;
      say(`${activity}… (${error.message}; trying again)`);
      await sleep(RETRY_DELAY);
    }
  }
}

function sleep(milliseconds) {
  return new Promise((resolve) => setTimeout(resolve, milliseconds));
}

function say(text, isProblem = false) {
  status.textContent = text;
  status.classList.toggle("bad", isProblem);
}

/** Returns an ID that starts with the time, as the API's own do, so that the newest note comes first. */
function newId() {
  const random = [...crypto.getRandomValues(new Uint8Array(10))].map((byte) => byte.toString(16).padStart(2, "0"));
  return Date.now().toString(16).padStart(12, "0") + random.join("");
}

function element(note) {
  const item = template.content.firstElementChild.cloneNode(true);
  item.dataset.id = note.id;
  item.dataset.version = note.version;
  item.querySelector("h2").textContent = note.title;
  item.querySelector("p").textContent = note.body;
  const time = item.querySelector("time");
  const made = new Date(note.created);
  time.dateTime = made.toISOString();
  time.textContent = made.toLocaleString();
  return item;
}

/** Fetches the notes to display, and returns them with the cursor of the next page. */
async function fetchNotes() {
  const query = new URLSearchParams({ q: search.value });
  const notes = [];
  for (;;) {
    query.set("limit", Math.min(shown - notes.length, MAX_LIMIT));
    const page = await ask(`/api/notes?${query}`);
    notes.push(...page.notes);
    if (page.next === null || notes.length >= shown) return { notes, next: page.next };
    query.set("after", page.next);
  }
}

/** Renders the notes, reusing the elements of those that have not changed. */
function render({ notes, next }) {
  const known = new Map([...list.children].map((item) => [`${item.dataset.id}/${item.dataset.version}`, item]));
  const items = notes.map((note) => known.get(`${note.id}/${note.version}`) ?? element(note));
  // Reinserting an element would cancel a click on it, and lose its focus and its selected text.
  for (const item of known.values()) {
    if (!items.includes(item)) item.remove();
  }
  for (const [index, item] of items.entries()) {
    const current = list.children.item(index);
    if (item !== current) list.insertBefore(item, current);
  }
  more.hidden = next === null;
}

async function refresh() {
  const turn = ++asked;
  try {
    const page = await fetchNotes();
    if (turn !== asked) return;
    render(page);
    stale.textContent = "";
  } catch (error) {
    if (turn === asked) stale.textContent = `The list may be out of date: ${error.message}`;
  }
}

draft.addEventListener("submit", async (event) => {
  event.preventDefault();
  const read = () => Object.fromEntries(new FormData(draft));
  const note = read();
  add.disabled = true;
  try {
    await write("Saving", "/api/notes", {
      method: "POST",
      headers: { "Content-Type": "application/json" },
      body: JSON.stringify({ ...note, id: newId() }),
    });
    // The user may have begun the next note.
    if (JSON.stringify(read()) === JSON.stringify(note)) draft.reset();
    say("");
  } catch (error) {
    say(`Not saved: ${error.message}`, true);
  }
  add.disabled = false;
  refresh();
});

list.addEventListener("click", async ({ target, detail }) => {
  // The second click of a double click would hit the note that has moved up.
  if (!target.matches(".delete") || detail > 1) return;
  target.disabled = true;
  try {
    await write("Deleting", `/api/notes/${target.closest("li").dataset.id}`, { method: "DELETE" });
    say("");
  } catch (error) {
    // An earlier attempt may have deleted the note.
    if (error.status === 404) say("");
    else say(`Not deleted: ${error.message}`, true);
  }
  target.disabled = false;
  refresh();
});

search.addEventListener("input", refresh);
more.addEventListener("click", () => {
  shown += PAGE;
  refresh();
});

// One poll at a time, so that waiting polls do not use up the browser's connections.
for (;;) {
  if (!document.hidden || asked === 0) await refresh();
  await sleep(REFRESH);
}
