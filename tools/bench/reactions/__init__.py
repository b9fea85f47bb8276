"""Times how soon coord reacts to a fault, at its default settings. The results are in seconds."""
