"""The command `python`, which installs `mapreduce.extensions.stand_in` in an unedited script."""
