#!/usr/bin/env bash
# Builds the programs and the library of a commit of this repository, once, and prints their folder.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."
folder=$PWD/.cache/commits/$1
if [ ! -e "$folder/built" ]; then
  rm -rf "$folder"
  mkdir -p "$folder/dist"
  git archive "$1" | tar -x -C "$folder"
  # The name of this binary has a hash of its sources, so other sources are compiled.
  cp -r dist/leveldb "$folder/dist"
  env -u MAKEFLAGS -u NODE_OPTIONS make -C "$folder" build >&2
  touch "$folder/built"
fi
echo "$folder"
