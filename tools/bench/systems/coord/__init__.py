"""Members and load generators for coord. Each module runs as a child process."""
