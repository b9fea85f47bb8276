"""A member's data on disk. Drivers replace them through `data_directory.DataDirectory`.

A data directory may be a mount point or a link, and may span several disks. So it is never renamed
or deleted: its entries move, each within its own file system. Start with layout.py (which files
belong to the database), then journal.py (moves that survive a crash), replacement.py (the
sequence of steps) and set_aside.py (retention). Those four block, and raise OSError.
"""
