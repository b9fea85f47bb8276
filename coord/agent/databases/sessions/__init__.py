"""The sessions of a database's clients: closing them, and noticing their cancelled commits."""
