"""`ringreduce python --detach`: a launch whose script has the stand-in, and sees the user's shares.

Theory
------
The job is that of `mapreduce.extensions.each_and_launch.launch`, with its lives, its lock and its reuse. Only
the life's folder and its command differ.

================  ============  =====================================================================
where             module        does
================  ============  =====================================================================
user's machine    `command`     reads Python's words, and finds the program's own files
both machines     `plan`        holds the command, and what travels and what stays behind
user's machine    `packing`     lists the shares as a pool would, and makes a side file of them
the life's task   `life`        lays these files out, and prepares the host as for a pool's workers
the life's task   `life`        runs the script, and yields its output, its findings and its changes
the script        `entering`    mounts the folder at the user's paths, and becomes the user's command
the script        `watching`    notes what the script and its calls miss, or write elsewhere
both machines     `findings`    turns these notes into failures and warnings
================  ============  =====================================================================

*A restart gives the same result.* Every life begins with the side file, which never changes. The script's
pools copy their files back to the life's folder, and only the committed life's changes reach the user
(`p2p.extensions.each_and_launch.client.changes`). Only checkpoints pass from one life to the next.

*The folder always stands for `/`.* So `../data` needs no mount, and whatever writes to `..` is seen.

*A missing file is not silent.* The script's pools compare their workers with the life's folder, which lacks
what was not shared just as they do. So the plan names what has stayed behind in the project, and
`ringreduce attach` looks for what was missed elsewhere.
"""
