"""What a member must put on its host and take off it, given what the previous agent had configured.

Hooks can add addresses, too. If a reload changes both hooks, the new on_demote may not undo what
the old on_promote did. So the old on_demote is kept, and also runs at the next demotion. The script
`virtual-ip` does nothing but move an address, so its old and new hooks run at once. It also
runs again if its address disappears.
"""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from ipaddress import ip_interface
from pathlib import PurePath
from typing import Any, Final, Self, TypeAlias

from coord.agent.settings import Hooks, VirtualIp

Command: TypeAlias = tuple[str, ...]

SCRIPT: Final = "virtual-ip"
FORMER_HOOKS_MAX: Final = 8


@dataclass(slots=True)
class AddressPlan:
    configured: tuple[VirtualIp, ...]
    hooks: Hooks
    former: list[VirtualIp] = field(default_factory=list)
    """No longer configured, and not yet removed."""
    former_hooks: list[Command] = field(default_factory=list)
    """Replaced on_demote hooks that have yet to run."""
    promote_again: bool = False
    """on_promote adds an address, and has changed since it ran, or the address is gone."""

    @classmethod
    def after(
        cls, saved: Mapping[str, Any] | None, configured: tuple[VirtualIp, ...], hooks: Hooks
    ) -> Self:
        """`saved` is the previous agent's `to_json`, or None if there was no handoff."""
        plan = cls(configured, hooks)
        if saved is None:
            return plan
        held = (VirtualIp(ip_interface(address), name) for address, name in saved["addresses"])
        plan.former = [virtual for virtual in held if virtual not in configured]
        if (promoted := saved["hooks"]) is None:
            return plan
        undo = [tuple(hook) for hook in promoted["former"]]
        changed = tuple(promoted["on_promote"]) != hooks.on_promote
        if changed:
            undo.append(tuple(promoted["on_demote"]))
        commands = (hook for hook in undo if hook and "://" not in hook[0])
        plan.former_hooks = [hook for hook in dict.fromkeys(commands) if hook != hooks.on_demote]
        del plan.former_hooks[:-FORMER_HOOKS_MAX]
        plan.promote_again = (changed or promoted["again"]) and moves_address(hooks.on_promote)
        return plan

    def to_json(self, *, promoted: bool) -> dict[str, Any]:
        """`promoted`: on_promote may have run. Agents of different releases exchange these keys."""
        held = (*self.configured, *self.former)
        hooks = {
            "on_promote": self.hooks.on_promote,
            "on_demote": self.hooks.on_demote,
            "former": list(self.former_hooks),
            "again": self.promote_again,
        }
        return {
            "addresses": [(str(virtual.address), virtual.interface) for virtual in held],
            "hooks": hooks if promoted else None,
        }

    @property
    def hooked(self) -> VirtualIp | None:
        """The address that on_promote adds, if that is the script `virtual-ip`."""
        hook = self.hooks.on_promote
        if moves_address(hook) and hook[-3] == "add":
            with suppress(ValueError):
                return VirtualIp(ip_interface(hook[-2]), hook[-1])
        return None

    @property
    def is_empty(self) -> bool:
        addresses = self.configured or self.former or self.hooked
        return not (addresses or self.former_hooks or self.promote_again)


def moves_address(hook: Command) -> bool:
    """Whether the hook is `virtual-ip add|del ADDRESS DEVICE`, perhaps behind `sudo` or a shell."""
    return len(hook) >= 4 and PurePath(hook[-4]).name == SCRIPT and hook[-3] in ("add", "del")


def undoing(hook: Command) -> Command:
    """For a hook that `moves_address`: the one that removes that address."""
    return (*hook[:-3], "del", *hook[-2:])
