"""Writing among the user's own files, as the trash and `share` do: through no link, to no missing disk."""
