"""Which standbys a commit waits for, and which of them may therefore be promoted."""
