"""The folder that `ringreduce python` puts first on the module path of the script's interpreter."""
