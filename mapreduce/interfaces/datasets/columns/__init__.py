"""What the client knows of a dataset's columns before any job, and what follows from that.

known            the columns and types of a node
of_sources       those of readers and items
of_parquet       those of Parquet files, and which of them only some files have
showing          those, and the first rows, for people
by_name          what a verb does about the columns that it names
sampled          what the sampled fields of a column say about its use
comparing        how tasks compare text that holds numbers or dates
in_folders       columns that folder names give to CSV and JSON
"""
