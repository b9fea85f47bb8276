"""What the benchmarks use of coord/deployment. With `--release`, they import it from 0.7.0."""

from importlib.util import find_spec
from typing import TYPE_CHECKING

if TYPE_CHECKING or find_spec("coord.deployment.loading"):
    from coord.deployment.databases.connection_strings import connection_settings
    from coord.deployment.databases.driver_settings import (
        DriverSettings,
        DriverTarget,
        driver_settings,
    )
    from coord.deployment.loading.directory import load
else:
    from coord.deployment.connection_strings import connection_settings
    from coord.deployment.driver_settings import DriverSettings, driver_settings
    from coord.deployment.driver_settings import Target as DriverTarget

    from coord.deployment.directory import load

__all__ = ["DriverSettings", "DriverTarget", "connection_settings", "driver_settings", "load"]
