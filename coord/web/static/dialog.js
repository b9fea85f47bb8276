// The modal dialog that describes an action and runs it after confirmation.

import { find, html, compact } from "./elements.js";

let latestDialog = 0;
let origin = null; // The group from which it was opened.

// `verb` labels the button that runs `act`; without it the dialog is informational. `act` returns a
// message to show (null closes the dialog) or throws an Error to display. Returns the button, and a
// function that reports whether this dialog is still the open one.
export function show({ title, parts, verb, danger, act }) {
  const number = ++latestDialog;
  const box = find("dialog");
  const outcome = html("div.outcome", { role: "status" });
  const close = html("button", { type: "button", onclick: () => box.close() }, "Cancel");
  const go = verb && html(danger ? "button.go.danger" : "button.go", { type: "submit" }, verb);
  const submit = async (event) => {
    event.preventDefault();
    if (!go || go.disabled) return;
    go.disabled = true;
    go.classList.add("busy");
    outcome.replaceChildren();
    let result;
    try {
      result = await act();
    } catch (error) {
      if (number === latestDialog) outcome.replaceChildren(html("p.refusal", error.message));
      go.disabled = false;
      return;
    } finally {
      go.classList.remove("busy");
    }
    if (number !== latestDialog || !box.open) return;
    if (result === null) return box.close();
    form.replaceChildren(html("h2", { id: "dialog-title" }, result), buttons);
    close.textContent = "Close";
    go.remove();
    close.focus();
  };
  const buttons = html("div.buttons", compact([close, go]));
  const form = html("form", { onsubmit: submit }, html("h2", { id: "dialog-title" }, title));
  form.append(...parts, outcome, buttons);
  if (!verb) close.textContent = "Close";
  box.replaceChildren(form);
  if (!box.open) {
    origin = document.activeElement?.closest("details");
    box.showModal();
  }
  return { go, current: () => number === latestDialog && box.open };
}

// Shows a message for a few seconds.
export function showToast(message) {
  const note = find("note");
  note.textContent = message;
  note.hidden = false;
  clearTimeout(showToast.timer);
  showToast.timer = setTimeout(() => (note.hidden = true), 4000);
}

find("dialog").addEventListener("close", () => {
  // The browser returns the focus to the opening button, unless its row has been re-rendered.
  const { activeElement: focused, body } = document;
  if (focused === body || find("dialog").contains(focused))
    origin?.querySelector("summary").focus();
});
find("dialog").addEventListener("click", (event) => {
  if (event.target === find("dialog")) find("dialog").close(); // A click on the backdrop.
});
