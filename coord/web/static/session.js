// Who this browser is signed in as, and how it asks the node for something. Without signing in the
// page only looks.

import { find, html, present } from "./elements.js";
import { say, show } from "./dialog.js";

export const me = { signed_in: false, may: [] };
const listeners = [];

export const may = (action) => me.may.includes(action);
export const onSession = (listener) => listeners.push(listener);

// The answer, as JSON. Throws an Error with the node's sentence; its `answer` is the node's
// error, and is missing if the connection or a proxy failed.
export async function ask(path, method = "GET", body) {
  const asked = body && { "Content-Type": "application/json" };
  const response = await fetch(path, {
    method,
    headers: asked ?? {},
    body: body && JSON.stringify(body),
  });
  const answer = await response.json().catch(() => ({}));
  if (response.status === 401 && method === "POST") take({ signed_in: false, may: [] });
  if (!response.ok) {
    const error = new Error(answer.error?.message ?? response.statusText);
    throw Object.assign(error, { answer: answer.error });
  }
  return answer;
}

function take(told) {
  const before = JSON.stringify(me);
  for (const name of Object.keys(me)) delete me[name];
  Object.assign(me, told);
  const button = find("account");
  button.hidden = false;
  button.textContent = me.signed_in ? me.name || "Signed in" : "Sign in";
  button.classList.toggle("known", me.signed_in);
  if (JSON.stringify(me) !== before) for (const listener of listeners) listener();
}

export async function recall() {
  try {
    take(await ask("/v1/session"));
  } catch {
    // An older node, or none at all: then this page only looks.
  }
}

const signIn = async (token) => take(await ask("/v1/session", "POST", token ? { token } : {}));

export async function account() {
  if (me.signed_in) return showAccount();
  if (!me.token_needed)
    try {
      return await signIn("");
    } catch (error) {
      return show({ title: "Sign in", parts: [html("p.refusal", error.message)] });
    }
  const token = html("input", {
    type: "password",
    id: "token",
    autocomplete: "current-password",
    required: "",
  });
  return show({
    title: "Sign in",
    parts: [
      html("p", "Looking needs no sign-in. To change something, an operator shows a token."),
      html("label.field", "Token", token),
      html("p.dim", "There is none yet? ", html("code", "coordctl token YOUR-NAME --role operator")),
    ],
    verb: "Sign in",
    act: async () => {
      await signIn(token.value);
      return null;
    },
  });
}

function showAccount() {
  const rights = me.may.length
    ? "You can hand over, pause, drain and run drills from here. What you do is written down in the audit log."
    : "You can look at everything, and change nothing.";
  show({
    title: me.name ? `Signed in as ${me.name}` : "Signed in",
    parts: present([
      html("p", `Role: ${me.role}. `, rights),
      !me.name && html("p.dim", "This cluster is insecure: whoever reaches it may do everything."),
    ]),
    verb: "Sign out",
    act: async () => {
      take(await ask("/v1/session", "DELETE"));
      say("Signed out");
      return null;
    },
  });
}
