// One group: a line, and what opens below it.

import { groupActions, memberActions } from "./actions.js";
import { known, live, newestFailover, owners, sentenceOf, stateOf, vacant } from "./cluster.js";
import { html, mark, ms, plural, present, span, warnings, when } from "./elements.js";
import { countDown, lag, lease } from "./leases.js";
import { ask, me } from "./session.js";

export class Row {
  constructor(name) {
    this.name = name;
    this.summary = html("summary", { onclick: () => this.note() });
    this.why = html("p.why");
    this.body = html("div.body");
    this.element = html(
      "details.group",
      { ontoggle: () => this.explain() },
      this.summary,
      this.body,
    );
  }

  show(group) {
    this.group = group;
    this.element.dataset.state = stateOf(group);
    this.words = wordsOf(group).join("\n").toLowerCase();
    const term = group.slots.length === 1 && group.slots[0].term;
    this.summary.replaceChildren(
      mark(stateOf(group)),
      html("span.name", html("strong", group.name), html("span.dim", sentenceOf(group))),
      html("span.primary", primary(group)),
      html("span.term", Number(term) > 0 && [html("span.dim", "term "), term]),
    );
    this.explain();
  }

  // The address names the group that was opened last, so that it can be sent to somebody.
  note() {
    const opening = !this.element.open;
    history.replaceState(null, "", opening ? `#${encodeURIComponent(this.name)}` : " ");
  }

  // Asks the node about an open group; its sentences are those that `coordctl explain` prints.
  async explain() {
    if (!this.element.open || known.lostAt) return;
    const group = this.group;
    if (!this.filled) this.fill({ summary: [], verdicts: [], successor: "" }, []);
    const name = encodeURIComponent(this.name);
    const [told, drills] = await Promise.all([
      ask(`/v1/groups/${name}/explain`).catch((error) => ({
        summary: [`Not known now: ${error.message}`],
        verdicts: [],
        successor: "",
      })),
      ask(`/v1/drills/${name}`).catch(() => ({ drills: [] })),
    ]);
    if (this.group === group) this.fill(told, drills.drills);
  }

  fill(told, drills) {
    const { group } = this;
    // That each slot has its owner, the table says.
    const asUsual = /, slot \d+: .* is primary under term /;
    const news = group.spec.slots > 1 ? told.summary.filter((one) => !asUsual.test(one)) : told.summary;
    const inTable = /^(\.\.\. and \d+ more|\S+: replication state )/;
    this.why.textContent = news.filter((one) => !inTable.test(one)).join(" ");
    // What is the same stays as it is: somebody may be copying from it.
    const newest = newestFailover(group);
    const { verdicts, successor } = told;
    const filled = JSON.stringify([group, verdicts, successor, drills, newest?.total, me]);
    if (filled === this.filled) return;
    this.filled = filled;
    const parts = [
      group.warnings.length > 1 && warnings(group.warnings),
      html("div.top", this.why, groupActions(group, successor)),
      group.members.length > 0 && memberTable(group, told),
      html("dl.facts", facts(group, newest, drills)),
    ];
    this.body.replaceChildren(...present(parts));
    countDown();
  }
}

// What a group can be found by.
const wordsOf = (group) => [
  group.name,
  ...group.members.flatMap((member) => [
    ...[member.id, member.address, member.zone, member.region],
    ...Object.entries(member.labels).flat(),
  ]),
];

function primary(group) {
  const owning = owners(group);
  if (group.spec.slots > 1) return shares(group, owning);
  if (owning.length) return [html("span.who", owning[0].id), lease(group, owning[0])];
  return html("span.who.nobody", stateOf(group) === "idle" ? "nobody yet" : "nobody");
}

function shares(group, owning) {
  const share = (what, title, count) => {
    const part = html(what, { title: `${title}: ${count}` });
    part.style.flexGrow = count;
    return part;
  };
  const free = vacant(group).length;
  return [
    html("span.who", `${plural(group.spec.slots, "slot")} on ${plural(owning.length, "member")}`),
    html(
      "span.shares",
      { "aria-hidden": "true" },
      owning.map((member) => share("i", member.id, member.slots.length)),
      free > 0 && share("i.empty", "nobody", free),
    ),
  ];
}

function memberTable(group, told) {
  let last = "If the primary fails";
  if (group.spec.slots > 1) last = "Health";
  else if (vacant(group).length) last = "Fit to take over";
  const titles = present([
    ...["Member", "Role", "Lease left", "Zone"],
    replicates(group) && "Replication",
    last,
    me.may.length > 0 && "",
  ]);
  const table = html(
    "table",
    html(
      "thead",
      html(
        "tr",
        titles.map((title) => html("th", { scope: "col" }, title)),
      ),
    ),
    html(
      "tbody",
      group.members.map((member) => memberRow(group, member, told)),
    ),
  );
  const label = `Members of ${group.name}`;
  return html("div.scroll", { tabindex: "0", role: "region", "aria-label": label }, table);
}

function memberRow(group, member, told) {
  const away = !live(group).includes(member);
  const labels = Object.entries(member.labels).map(([name, value]) => `${name}=${value}`);
  return html(
    away ? "tr.away" : "tr",
    html(
      "th",
      { scope: "row" },
      member.id,
      html("span.dim.address", member.address),
      labels.length > 0 && html("span.dim", labels.join(", ")),
    ),
    html(
      "td",
      roleOf(group, member),
      member.drained && html("span.dim", { title: member.drained }, "drained"),
      member.state === "refused" && html("span.dim", "refused"),
    ),
    html("td", !away && lease(group, member)),
    html("td", [member.zone, member.region].filter(Boolean).join(", ")),
    replicates(group) && html("td", member.replication && replication(group, member)),
    html(
      "td",
      health(member),
      group.spec.slots === 1 && verdict(member, told),
      progress(group, member),
    ),
    me.may.length > 0 && html("td.acts", memberActions(group, member)),
  );
}

function roleOf(group, member) {
  if (member.slots.length && group.spec.slots > 1) return plural(member.slots.length, "slot");
  if (member.slots.length) return html("strong", "Primary");
  return { left: "Left", lost: "Lost" }[member.state] ?? "Standby";
}

const replicates = (group) => group.members.some((member) => member.replication);

function replication(group, member) {
  const { state, sync, timeline } = member.replication;
  const mode = { SYNC_MODE_SYNC: "sync", SYNC_MODE_ASYNC: "async" }[sync];
  return [
    state.replace("REPLICATION_STATE_", "").replace("_", " ").toLowerCase(),
    html("span.dim", [mode, timeline && `timeline ${timeline}`].filter(Boolean).join(", ")),
    member.slots.length === 0 && lag(group, member),
  ];
}

function health(member) {
  if (member.unfit && member.health !== "HEALTH_FAILED") {
    return html("span.health", mark("bad"), "unfit");
  }
  const [state, word] = {
    HEALTH_DEGRADED: ["warn", "degraded"],
    HEALTH_FAILED: ["bad", "failed"],
  }[member.health] ?? ["", ""];
  const detail = member.detail && `: ${member.detail}`;
  return state && html("span.health", mark(state), word + detail);
}

function verdict(member, told) {
  const found = told.verdicts.find((one) => one.member === member.id);
  if (!found || member.unfit) return null; // The group's warnings say why it is unfit.
  const next = member.id === told.successor && html("strong", "Takes over");
  return [next || (found.accepted && "Fit"), html("span.dim", found.reason)];
}

function progress(group, member) {
  const told = known.head.leases[group.name]?.[member.id]?.[2] ?? null;
  return told !== null && html("span.dim", `progress ${told.toLocaleString("en")}`);
}

function facts(group, newest, drills) {
  const fact = (name, ...value) => html("div", html("dt", name), html("dd", value));
  const { spec } = group;
  const held = group.members.find((member) => member.lease);
  const automatic = spec.failover !== "FAILOVER_MODE_MANUAL";
  const back = spec.failback === "FAILBACK_WHEN_HEALTHY" ? "when it is healthy" : "never";
  const [drill] = drills;
  return [
    group.slots.length === 1 &&
      html("div.narrow", html("dt", "Term"), html("dd", group.slots[0].term)),
    held && fact("Lease", span(ms(held.lease))),
    fact("Failover", automatic ? "automatic" : "by an operator", group.pause && ", paused"),
    fact("Back to a better member", back),
    newest && fact("Newest failover", span(ms(newest.total))),
    ms(spec.objective) > 0 && fact("Promised", `at most ${span(ms(spec.objective))}`),
    drill && fact("Newest drill", drill.passed ? "passed, " : "failed, ", when(drill.at)),
    !drill && fact("Drills", "none yet"),
  ];
}
