// What an operator can do from here. Each is tried first without doing it (`dry_run`), so that
// what stands against it is told before, and by the node itself.

import { live, owners, vacant } from "./cluster.js";
import { show } from "./dialog.js";
import { html, ms, present, span } from "./elements.js";
import { ask, may, me } from "./session.js";

// Random, so that a request that is sent twice is done once.
function requestId() {
  const bytes = crypto.getRandomValues(new Uint8Array(12));
  return `page/${Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("")}`;
}

const run = (method, request, id = requestId()) =>
  ask(`/v1/do/${method}`, "POST", { ...request, request_id: id });

// Returns a function that sends a change. While the outcome of a request is unknown, sending it
// again uses the same request id.
function sender(method) {
  const inDoubt = new Map();
  return async (request) => {
    const key = JSON.stringify(request);
    const id = inDoubt.get(key) ?? requestId();
    try {
      return await run(method, request, id);
    } catch (error) {
      if (!error.answer || error.answer.reason === "OUTCOME_UNKNOWN") inDoubt.set(key, id);
      else if (error.answer.facts?.log_index) inDoubt.delete(key);
      if (!inDoubt.has(key)) throw error;
      const [cause] = error.message.split("; nothing was changed");
      throw new Error(`It may or may not have happened (${cause}). Confirming again is safe.`);
    }
  };
}

// `request` may be a function, for what depends on the fields. `checked`: sentences made from what
// the dry run answered; `done`: the one that is told in the end.
function confirm({ title, will, fields = [], method, request, verb, danger, checked, done }) {
  const asked = () => (typeof request === "function" ? request() : request);
  const send = sender(method);
  const found = html("div.found");
  const parts = [html("ul.will", will().map((line) => html("li", line))), ...fields, found];
  const open = show({
    title,
    parts,
    verb,
    danger,
    act: async () => done(await send(asked())),
  });
  const check = async () => {
    const [list] = parts;
    list.replaceChildren(...will().map((line) => html("li", line)));
    try {
      const told = await run(method, { ...asked(), dry_run: true });
      if (!open.current()) return;
      found.replaceChildren(...(checked?.(told) ?? []).map((line) => html("p.loss", line)));
      open.go.disabled = false;
    } catch (error) {
      if (!open.current()) return;
      found.replaceChildren(html("p.refusal", `Cannot be done now: ${error.message}`));
      open.go.disabled = true;
    }
  };
  for (const field of fields) field.addEventListener("change", check);
  check();
}

const text = (label, placeholder) => {
  const input = html("input", { placeholder, maxlength: "200", autocomplete: "off" });
  return [html("label.field", label, input), input];
};

const choice = (label, options) => {
  const select = html(
    "select",
    Object.entries(options).map(([value, title]) => html("option", { value }, title)),
  );
  return [html("label.field", label, select), select];
};

const ownerOf = (group) => owners(group)[0]?.id;

function tookOver(answer) {
  const [move] = answer.transition?.moves ?? [];
  if (!move) return "Done.";
  return `${move.new_owner} is primary, term ${move.term}. It took ${span(ms(answer.transition.total))}.`;
}

function handOver(group, successor, to) {
  const owner = ownerOf(group);
  const next = to || successor || "the best standby";
  const patience = ms(group.spec.release_timeout);
  confirm({
    title: `Hand ${group.name} over to ${next}?`,
    will: () =>
      present([
        `${owner} stops its work and gives the role up.`,
        `Then ${next} becomes primary, with a higher term.`,
        `If ${owner} does not answer${patience ? ` within ${span(patience)}` : ""}, its lease runs out first.`,
      ]),
    method: "Switchover",
    request: { group: group.name, to: to ?? "" },
    verb: "Hand over",
    done: tookOver,
  });
}

function appoint(group, to) {
  confirm({
    title: `Make ${to} primary of ${group.name}?`,
    will: () => [
      `${group.name} has no primary, and coord does not choose one by itself.`,
      `${to} gets the role whatever its checks say.`,
    ],
    method: "Failover",
    request: { group: group.name, to },
    verb: "Make primary",
    danger: true,
    checked: (told) => (told.losses ?? []).map((loss) => `May be lost: ${loss}`),
    done: tookOver,
  });
}

function pause(group) {
  const [reason, why] = text("Reason", "Seen by everybody who looks at the group");
  const [length, how] = choice("For", {
    "1800s": "30 minutes",
    "7200s": "2 hours",
    "28800s": "8 hours",
    "": "until somebody resumes it",
  });
  const end = () => (how.value ? { duration: how.value } : {});
  confirm({
    title: `Pause ${group.name}?`,
    will: () => [
      `${ownerOf(group) ?? "Nobody"} ${ownerOf(group) ? "stays primary" : "becomes primary"} meanwhile.`,
      "If the primary fails, nobody takes over until the pause has ended, or an operator acts.",
    ],
    fields: [reason, length],
    method: "Pause",
    request: () => ({ group: group.name, reason: why.value, ...end() }),
    verb: "Pause",
    danger: true,
    done: () => `${group.name} is paused.`,
  });
}

function resume(group) {
  confirm({
    title: `Resume ${group.name}?`,
    will: () => ["It fails over by itself again, at once if it has no primary."],
    method: "Resume",
    request: { group: group.name },
    verb: "Resume",
    done: () => `${group.name} is run automatically again.`,
  });
}

function drain(group, member) {
  const [reason, why] = text("Reason", "For example: disk is exchanged");
  const leaving = (told) =>
    (told.leaving ?? []).map((one) =>
      one.to
        ? `It is primary now: ${one.to} takes over.`
        : "It is primary now, and nobody else is fit: it stays until somebody is.",
    );
  confirm({
    title: `Drain ${member.id}?`,
    will: () => [
      `It gives up what it owns in ${group.name}, and gets nothing until it is undrained.`,
      "It stays a member, and its program goes on.",
    ],
    fields: [reason],
    method: "Drain",
    request: () => ({ group: group.name, member: member.id, reason: why.value }),
    verb: "Drain",
    checked: leaving,
    done: () => `${member.id} is drained.`,
  });
}

function undrain(group, member) {
  confirm({
    title: `Undrain ${member.id}?`,
    will: () => [`It may become primary of ${group.name} again.`],
    method: "Undrain",
    request: { group: group.name, member: member.id },
    verb: "Undrain",
    done: () => `${member.id} may be primary again.`,
  });
}

const DRILLS = {
  switchover: "The primary hands over as planned, and the next one takes over.",
  crash: "The primary's process is killed. Nobody is primary until its lease has run out.",
  freeze: "The primary's process stands still for longer than its lease, then goes on.",
};

function drill(group) {
  const [field, kind] = choice("Kind", {
    switchover: "Hand over",
    crash: "Crash",
    freeze: "Freeze",
  });
  confirm({
    title: `Run a drill on ${group.name}?`,
    will: () => [DRILLS[kind.value || "switchover"], "This is the real service, with real users."],
    fields: [field],
    method: "RunDrill",
    request: () => ({ group: group.name, kind: kind.value }),
    verb: "Run it",
    danger: true,
    done: ({ drill: told }) =>
      `${told.passed ? "Passed" : "Failed"} in ${span(ms(told.delay))}. ${told.detail}`,
  });
}

const button = (title, onclick, label = title) =>
  html("button.act", { type: "button", "aria-label": label, onclick }, title);

// For a group. Only what makes sense now, and what this operator may.
export function groupActions(group, successor) {
  if (!me.signed_in) return null;
  const single = group.spec.slots <= 1;
  const standbys = live(group).filter((member) => !member.slots.length);
  return html(
    "div.actions",
    present([
      may("Switchover") &&
        single &&
        ownerOf(group) &&
        standbys.length > 0 &&
        button("Hand over", () => handOver(group, successor)),
      may("Pause") && !group.pause && button("Pause", () => pause(group)),
      may("Resume") && group.pause && button("Resume", () => resume(group)),
      may("RunDrill") &&
        single &&
        ownerOf(group) &&
        standbys.length > 0 &&
        button("Run a drill", () => drill(group)),
    ]),
  );
}

export function memberActions(group, member) {
  const away = !live(group).includes(member);
  const free = vacant(group).length > 0 && group.spec.slots <= 1;
  return present([
    may("Failover") &&
      free &&
      !away &&
      button("Make primary", () => appoint(group, member.id), `Make ${member.id} primary`),
    may("Switchover") &&
      group.spec.slots <= 1 &&
      !free &&
      !away &&
      !member.slots.length &&
      !member.drained &&
      button("Hand over", () => handOver(group, "", member.id), `Hand over to ${member.id}`),
    may("Drain") &&
      !away &&
      !member.drained &&
      button("Drain", () => drain(group, member), `Drain ${member.id}`),
    may("Undrain") &&
      member.drained &&
      button("Undrain", () => undrain(group, member), `Undrain ${member.id}`),
  ]);
}
