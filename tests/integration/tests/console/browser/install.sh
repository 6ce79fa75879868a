#!/bin/sh
# Installs the packages of the browser tests, unless they are current. Test programs that run at the
# same time share the folder, so they take turns.
set -eu
cd "$(dirname "$0")"
exec 9<package-lock.json
flock 9
cmp -s package-lock.json node_modules/.installed && exit
npm ci --no-audit --ignore-scripts
cp package-lock.json node_modules/.installed
