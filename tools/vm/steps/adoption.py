"""docs/how-to/databases/adoption.md, with Debian's own services on the hosts of deployed nodes."""

import shlex
from functools import partial

from tools.vm.checks import eventually, require
from tools.vm.databases import Database
from tools.vm.guest import Guest
from tools.vm.manual import commands, section
from tools.vm.ssh import grant_access
from tools.vm.steps.deploy import primary_of, run_deploy
from tools.vm.testbed import Testbed

GROUP = "orders"
GUIDE = partial(section, "how-to/databases/adoption.md")
SET_UP = partial(section, "how-to/install-manually.md")
INSTALL = "sudo DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends"

POSTGRES = Database(GROUP, "PGPASSWORD=shop psql -XAt -h {host} -p 6432 -U shop -c")
PSQL = "sudo -u postgres psql -XAt -v ON_ERROR_STOP=1"
POSTGRES_SERVER = f"""
{INSTALL} postgresql
sudo pg_conftool set listen_addresses '*'
echo 'host shop,replication shop 10.0.0.0/24 scram-sha-256' |
  sudo tee -a /etc/postgresql/*/main/pg_hba.conf
sudo pg_ctlcluster $(ls /etc/postgresql) main restart
"""
POSTGRES_PRIMARY = f"""
{PSQL} -c "CREATE ROLE shop LOGIN REPLICATION PASSWORD 'shop'" -c 'CREATE DATABASE shop OWNER shop'
{PSQL} shop -c "SET ROLE shop; CREATE TABLE items AS SELECT 'before' AS id"
"""
POSTGRES_REPLICA = """
version=$(ls /etc/postgresql)
sudo pg_ctlcluster $version main stop
sudo rm -r /var/lib/postgresql/$version/main
sudo -u postgres pg_basebackup -d 'host=10.0.0.1 user=shop password=shop' -c fast -RC \\
  -S old_$(hostname) -D /var/lib/postgresql/$version/main
sudo pg_ctlcluster $version main start
"""

MARIADB = Database(
    GROUP, "MYSQL_PWD=shop mariadb --no-defaults -NB -h {host} -P 6432 -u shop shop -e"
)
MARIADB_SERVER = f"""
{INSTALL} mariadb-server
printf '[mysqld]\\nbind-address=0.0.0.0\\nlog-bin\\nserver-id=%s\\n' $(hostname | tr -d n) |
  sudo tee /etc/mysql/mariadb.conf.d/90-replication.cnf
sudo systemctl restart mariadb
"""
MARIADB_PRIMARY = """
sudo mariadb -e "CREATE USER shop IDENTIFIED BY 'shop'; GRANT REPLICATION SLAVE ON *.* TO shop;
  CREATE DATABASE shop; GRANT ALL ON shop.* TO shop;
  CREATE TABLE shop.items (id char(32) PRIMARY KEY); INSERT INTO shop.items VALUES ('before')"
"""
MARIADB_REPLICA = """
sudo mariadb -e "CHANGE MASTER TO MASTER_HOST='10.0.0.1', MASTER_USER='shop',
  MASTER_PASSWORD='shop', MASTER_USE_GTID=slave_pos; START SLAVE"
"""


async def adopt_postgres(testbed: Testbed) -> None:
    """Adopt three of Debian's PostgreSQL servers; nothing may be cloned or lost."""
    primary, *replicas = testbed.guests
    await _create_servers(testbed, POSTGRES_SERVER, POSTGRES_PRIMARY, POSTGRES_REPLICA)
    version = await primary.run("ls /etc/postgresql")
    data = f"/var/lib/postgresql/{version}/main"
    password = await _add_group(testbed)

    prepare = GUIDE("## 2.")
    create = prepare.block("CREATE ROLE", "sql").replace("...", password)
    await primary.run(f"{PSQL} -c {shlex.quote(create)}")
    await testbed.run_everywhere(
        f"echo {shlex.quote(prepare.inline('scram-sha-256'))} |"
        f"sudo tee -a /etc/postgresql/{version}/main/pg_hba.conf; sudo systemctl reload postgresql"
    )

    agent = (
        SET_UP("### Write the agent")
        .file("orders.toml")
        .replace("/var/lib/postgresql/orders", data)
    )
    await _install_agents(testbed, agent, "postgres", SET_UP("### Set up each host").block())
    copies = await _identify_files(testbed, f"{data}/PG_VERSION")
    start = GUIDE("### PostgreSQL").block().replace("17", version)
    for guest in (*replicas, primary):
        await guest.run(start)

    await _use_adopted_servers(testbed, POSTGRES, "postgres")
    require(await _identify_files(testbed, f"{data}/PG_VERSION") == copies, "a server was cloned")
    slots = await testbed.run_everywhere(f"{PSQL} -c 'SELECT slot_name FROM pg_replication_slots'")
    require("old_" not in "".join(slots), f"the replicas' former slots remain: {slots}")


async def adopt_mariadb(testbed: Testbed) -> None:
    """The same for MariaDB."""
    primary, *replicas = testbed.guests
    await _create_servers(testbed, MARIADB_SERVER, MARIADB_PRIMARY, MARIADB_REPLICA)
    password = await _add_group(testbed, 'release_timeout = "1m"\n')

    prepare = GUIDE("## 2.")
    create = prepare.block("CREATE USER", "sql").replace("...", password)
    await primary.run(f"sudo mariadb -e {shlex.quote(create)}")
    await testbed.run_everywhere(prepare.block("coord.database"))
    for guest in replicas:
        await eventually(partial(guest.run, "sudo mariadb -e 'SHOW GRANTS FOR coord'"))

    member = SET_UP("### Write the agent").file("orders.toml").partition("[postgres]")[0]
    agent = member.replace(":5432", ":3306") + GUIDE("## 3.").block("[mariadb]", "toml")
    await _install_agents(testbed, agent, "mysql", SET_UP("### With MariaDB").block())
    copies = await _identify_files(testbed, "/var/lib/mysql/shop/items.ibd")
    start = GUIDE("### MariaDB and MySQL")
    for guest in testbed.guests:
        await guest.run(start.block("disable"))
    await primary.run(start.inline("enable --now"))
    await eventually(partial(primary_of, testbed, GROUP))
    for guest in replicas:
        await guest.run(start.inline("enable --now"))

    await _use_adopted_servers(testbed, MARIADB, "mysql")
    found = await _identify_files(testbed, "/var/lib/mysql/shop/items.ibd")
    require(found == copies, "a server was cloned")


async def _create_servers(testbed: Testbed, everywhere: str, primary: str, replica: str) -> None:
    """What the guide's reader has: deployed nodes, and a primary on n1 with two replicas."""
    workstation = testbed.workstation
    await grant_access(testbed)
    workstation.programs = testbed.checkout / "venv/bin"
    await workstation.run(commands(section("how-to/install.md", "## 1.").block())[0])
    workstation.cluster /= "shop"
    await run_deploy(testbed)
    await testbed.run_everywhere(everywhere)
    for guest, script in zip(testbed.guests, (primary, replica, replica), strict=True):
        await guest.run(script)


async def _add_group(testbed: Testbed, further_keys: str = "") -> str:
    """Step 1. Returns the agents' password."""
    workstation = testbed.workstation
    with (workstation.cluster / "cluster.toml").open("a") as file:
        file.write(f"\n{SET_UP('### Add the group').file('cluster.toml')}{further_keys}")
    deploy, _, rest = GUIDE("## 1.").block().partition("\n")
    await run_deploy(testbed, deploy)
    await workstation.run(rest)
    return (workstation.cluster / "password").read_text().strip()


async def _install_agents(testbed: Testbed, agent: str, user: str, block: str) -> None:
    """Step 3. `agent` is the first host's file, and `block` has the commands of a new database."""
    agent = "".join(line for line in agent.splitlines(True) if "first_sql" not in line)
    drop_in = SET_UP("### Write the agent").block("[Service]", "ini").replace("postgres", user)
    script = "\n".join(commands(block)[2:-1]).replace(" first.sql", "")
    script = script.replace("setup-debian", "setup-debian --wheels wheels")
    certificates = ("certs/ca.crt", f"certs/{GROUP}.crt", f"certs/{GROUP}.key")

    async def install(guest: Guest) -> None:
        await guest.receive(testbed.checkout, "deploy", "wheels")
        await guest.receive(testbed.workstation.cluster, "password", *certificates)
        own = agent.replace("db-1", guest.name).replace("10.0.0.11", guest.address)
        await guest.write("orders.toml", own)
        await guest.write("orders.conf", drop_in)
        await guest.run(script)

    await testbed.each(install)


async def _use_adopted_servers(testbed: Testbed, database: Database, protocol: str) -> None:
    """Step 5. Then each server must take over, also after a reboot and a further deployment."""
    routers = GUIDE("## 5.")
    table = routers.block("[router]", "toml").replace('"postgres"', f'"{protocol}"')
    await eventually(partial(_require_standbys, testbed))
    await testbed.run_everywhere(
        f"{INSTALL} haproxy\n"
        f"printf '\\n%s' {shlex.quote(table)} | sudo tee -a /etc/coord/agents/{GROUP}.toml\n"
        + routers.inline("reload")
    )
    rows = {"before", await eventually(partial(database.insert, testbed))}
    require((await primary_of(testbed, GROUP))[0] == "n1", "the adoption has moved the primary")
    await testbed.guests[0].reboot()
    await testbed.healthy_nodes()
    await run_deploy(testbed)
    for guest in testbed.guests:
        await eventually(partial(_switch_over, testbed, guest))
        rows.add(await eventually(partial(database.insert, testbed, guest)))
        await database.require_rows(testbed, rows)


async def _require_standbys(testbed: Testbed) -> None:
    for guest in testbed.guests[1:]:
        await testbed.workstation.query(f"switchover {GROUP} --to {guest.name} --dry-run")


async def _switch_over(testbed: Testbed, guest: Guest) -> None:
    if (await primary_of(testbed, GROUP))[0] != guest.name:
        await testbed.workstation.run(f"coordctl switchover {GROUP} --to {guest.name}")


async def _identify_files(testbed: Testbed, path: str) -> list[str]:
    """A clone would create the file anew."""
    return await testbed.run_everywhere(f"sudo stat --format '%i %w' {path}")
