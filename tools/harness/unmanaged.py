"""MariaDB and MySQL servers that run and replicate without an agent."""

from pathlib import Path

from coord.agent.databases.mysql.config.settings import find_server
from tools.harness.databases import Host, wait_for


def start_without_agent(host: Host, *options: str) -> Path:
    cluster, config, init = host.cluster, host.home / "my.cnf", host.home / "init.sql"
    mysql = cluster.database == "mysql"
    server = find_server("mysqld" if mysql else "mariadbd", str(cluster.bin))
    assert server is not None
    lines = [f"datadir={host.data}", f"port={host.port}", f"socket={host.home}/my.sock"]
    lines += ["bind-address=127.0.0.1", f"tmpdir={host.home}", *cluster.options, *options]
    lines += ["mysqlx=OFF", "gtid_mode=ON", "enforce_gtid_consistency=ON"] if mysql else []
    config.write_text("\n".join(["[mysqld]", *lines, ""]))
    defaults = f"--defaults-file={config}"
    if mysql:
        cluster.tool(server, defaults, "--initialize-insecure")
    else:
        passwordless_root = "--auth-root-authentication-method=normal"
        cluster.tool(
            "mariadb-install-db", defaults, "--skip-test-db", passwordless_root, "--skip-log-bin"
        )
    init.write_text(
        f"SET sql_log_bin=0;\nCREATE USER coord IDENTIFIED BY '{cluster.password}';\n"
        "GRANT ALL ON *.* TO coord WITH GRANT OPTION;\n"
        "CREATE USER repl IDENTIFIED BY 'repl';\nGRANT REPLICATION SLAVE ON *.* TO repl;\n"
    )
    argv = (*host.prefix, *cluster.as_account, str(server), defaults, f"--init-file={init}")
    host.process = cluster.spawn(f"{host}-before", *argv)
    wait_for(host.writable)
    return config


def replicate(replica: Host, source: Host) -> None:
    clauses = f"X_HOST='127.0.0.1', X_PORT={source.port}, X_USER='repl', X_PASSWORD='repl', X_"
    if replica.cluster.database == "mysql":
        change = f"REPLICATION SOURCE TO {clauses}AUTO_POSITION=1, X_SSL=1".replace("X_", "SOURCE_")
    else:
        change = f"MASTER TO {clauses}USE_GTID=slave_pos".replace("X_", "MASTER_")
    replica.sql(f"CHANGE {change}", "START REPLICA")
