"""The [postgres] table of agent.toml, and the server's installation and configuration files."""
