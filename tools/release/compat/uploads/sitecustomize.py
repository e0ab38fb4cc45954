"""Python imports this at its start if its directory is on the path: a local folder then accepts any upload.

A peer tests its access to a URL by uploading /dev/null, which fsspec's local file system would refuse.
"""

import shutil

from fsspec.implementations.local import LocalFileSystem

LocalFileSystem.put_file = lambda _self, source, target, **_options: shutil.copyfile(source, target)
