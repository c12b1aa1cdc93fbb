// A user of the notebook, who adds the next note as soon as the page allows it. A save is thus always in flight.

const title = document.querySelector("#draft [name=title]");
const add = document.querySelector("#draft button");
const status = document.querySelector("#status");

const user = {
  confirmed: [],
  refused: [],
  // The number of times that the page has reported a failed attempt.
  failures: 0,
  isActive: false,
  // The title of the note that is being saved.
  pending: null,
  start() {
    user.isActive = true;
    addNote();
  },
};

function addNote() {
  user.pending = `Note ${user.confirmed.length + user.refused.length + 1}`;
  title.value = user.pending;
  add.click();
}

new MutationObserver(() => {
  if (add.disabled) return;
  // The page confirms a note by clearing the form.
  if (title.value === "") user.confirmed.push(user.pending);
  else user.refused.push(`${user.pending}: ${status.textContent}`);
  user.pending = null;
  if (user.isActive) addNote();
}).observe(add, { attributeFilter: ["disabled"] });

new MutationObserver(() => {
  if (status.textContent.includes("trying again")) user.failures += 1;
}).observe(status, { childList: true });

window.user = user;
