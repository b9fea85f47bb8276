// The page's copy of the cluster state, and values derived from it.

import { plural } from "./elements.js";

export const cluster = {
  latest: null, // The latest event from /events; all groups are in `groups`.
  groups: new Map(),
  transitions: [], // Newest first.
  at: 0, // When the latest event arrived, from `performance.now()`.
  lostAt: 0, // When the connection was lost; 0 while connected.
};

// Applies an event. Returns the names of the groups that it contains.
export function applyEvent(event) {
  if (event.complete) cluster.groups.clear();
  for (const name of event.gone) cluster.groups.delete(name);
  for (const group of event.groups) cluster.groups.set(group.name, group);
  cluster.transitions = event.transitions ?? cluster.transitions;
  cluster.latest = event;
  cluster.at = performance.now();
  cluster.lostAt = 0;
  return new Set(event.groups.map((group) => group.name));
}

// Whether the data is current. A node without a quorum has only old state.
export const isCurrent = () => !cluster.lostAt && Boolean(cluster.latest?.quorum);

export const live = (group) => group.members.filter((member) => member.role !== "ROLE_UNSPECIFIED");
export const owners = (group) => group.members.filter((member) => member.slots.length);
export const vacant = (group) => group.slots.filter((slot) => !slot.owner);

export function stateOf(group) {
  const vacantSlots = vacant(group);
  if (vacantSlots.length && !live(group).length && vacantSlots.every((slot) => slot.term === "0"))
    return "idle";
  if (vacantSlots.length) return "bad";
  return group.warnings.length || group.pause || group.deleting ? "warn" : "ok";
}

export function summarize(group) {
  if (stateOf(group) === "idle") return "waiting for its first member";
  const [first, ...more] = group.warnings;
  if (first) return more.length ? `${first}, and ${more.length} more` : first;
  const moving = group.slots.find((slot) => slot.moving_to);
  if (moving) return `switching over to ${moving.moving_to.replace("*", "the best standby")}`;
  if (group.spec.slots > 1) return plural(live(group).length, "member");
  return `${plural(live(group).length - owners(group).length, "standby", "standbys")} ready`;
}

const isFailover = (transition) =>
  transition.cause === "expired" && transition.moves.some((move) => move.new_owner);

// The latest failover of one group or, without an argument, of all.
export const lastFailover = (group) =>
  cluster.transitions.find(
    (transition) => isFailover(transition) && (!group || transition.group === group.name),
  );
