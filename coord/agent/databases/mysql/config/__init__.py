"""The [mariadb] and [mysql] tables of agent.toml, and the server's options and accounts."""
