// Live countdown of leases, and replication lag.

import { isCurrent, cluster, hasMissedHeartbeat } from "./cluster.js";
import { html, ms, formatDuration } from "./elements.js";

const LOW = 0.34; // Two heartbeats in a row are late: members send one every third of a lease.

// A bar and a number, both set by `countDown`.
export function lease(group, member) {
  const data = { "data-group": group.name, "data-member": member.id, "data-ms": ms(member.lease) };
  return html("span.lease", { ...data, "aria-hidden": "true" }, html("i", html("em")), html("b"));
}

function leftMs({ group, member, ms: length }) {
  const reported = cluster.latest.leases[group]?.[member];
  if (!reported || !isCurrent()) return null;
  const [left, silent] = reported;
  // Heartbeats are about as frequent as events. Assume that a punctual member stays punctual, and
  // let the bar run out only for one that has already missed a heartbeat.
  const minimum = hasMissedHeartbeat(silent, length) ? 0 : length / 2;
  return Math.max(minimum, left - (performance.now() - cluster.at));
}

// A standby's lag, which arrives with the leases; also set by `countDown`.
export const lag = (group, member) =>
  html("span.dim.lag", {
    "data-group": group.name,
    "data-member": member.id,
    "data-unit": lagUnit(group, member),
  });

// The same rule as in coord/cli/output/replication.py.
function lagUnit(group, member) {
  if (member.replication.timeline) return "byte";
  return group.members.some(({ settings }) => Object.keys(settings).length) ? "transaction" : "";
}

function lagText({ group, member, unit }) {
  const [units = null, timeMs] = cluster.latest.leases[group]?.[member]?.slice(3) ?? [];
  if (!isCurrent()) return "lag unknown";
  const time = timeMs ? `, ${formatDuration(timeMs)} behind` : "";
  if (units === null) return `lag unknown${time}`;
  const suffix = unit ? ` ${unit}${units === 1 ? "" : "s"}` : "";
  return `lag ${units.toLocaleString("en")}${suffix}${time}`;
}

export function countDown() {
  for (const element of document.querySelectorAll(".lag")) {
    element.textContent = lagText(element.dataset);
  }
  for (const element of document.querySelectorAll(".lease")) {
    const left = leftMs(element.dataset);
    const part = left === null ? 0 : Math.min(1, left / Number(element.dataset.ms || 1));
    const [bar, number] = element.children;
    bar.firstChild.style.transform = `scaleX(${part.toFixed(3)})`;
    number.textContent = left === null ? "unknown" : `${(left / 1000).toFixed(1)} s`;
    element.classList.toggle("low", left !== null && part < LOW);
  }
}
