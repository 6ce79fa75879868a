#!/bin/sh
# Makes the folder FOLDER/dist/example-shim, which runs on nodes without Python. Needs python3-venv, libpython3 and binutils.
set -eu
sh "$(dirname "$0")/install.sh" "$@"
cd "$2"
venv/bin/pip install --quiet --disable-pip-version-check pyinstaller==6.22.3
venv/bin/pyinstaller --noconfirm --log-level WARN --name example-shim shim.py
