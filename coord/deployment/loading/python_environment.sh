#!/usr/bin/env bash
# Installs a service's requirements.txt into a Python environment of its own. It runs as root, in a
# folder with the service's files in source/ and, for a host without internet access, wheels/. That
# folder's hidden_drivers.py keeps the environment from importing the agents' database drivers.
#
# The arguments are the environment's folder, the service's user, a program that must be on the
# service's PATH afterwards, and `sdk` if that uses the SDK. The last two may be empty. A failure
# removes the folder, and touches no other.
set -euo pipefail
umask 022
environment=$1 user=$2 program=$3 needs_sdk=$4
python=/opt/coord/bin/python

# Runs as the service's user, because a package's build executes that package's code.
install_requirements() {
  local own=$environment/bin/python
  local packages version shared options=()
  cd "$environment/source"
  "$python" -I -m venv --without-pip "$environment"
  packages=$("$own" -Ic 'import sysconfig; print(sysconfig.get_path("purelib"))')
  version=$("$python" -Ic 'import importlib.metadata as m; print(m.version("coord"))')

  # pip must take coord for installed, and must not replace it with an index's package of that name.
  mkdir "$packages/coord-$version.dist-info"
  {
    printf 'Metadata-Version: 2.1\nName: coord\nVersion: %s\n' "$version"
    # So that a requirement such as coord[postgres] installs a driver of the service's own.
    "$python" -Ic 'import importlib.metadata as m
for extra in ("postgres", "mariadb"):
    print("Provides-Extra:", extra)
    for line in m.requires("coord"):
        if line.rstrip("\x22\x27").endswith(extra):
            print("Requires-Dist:", line)'
  } >"$packages/coord-$version.dist-info/METADATA"
  echo "coord==$version" >"$TMPDIR/constraints.txt"
  [[ ! -d $environment/wheels ]] || options=(--no-index --find-links "$environment/wheels")
  "$python" -I -m pip --python "$own" install --quiet --no-input --no-cache-dir \
    --disable-pip-version-check "${options[@]}" --constraint "$TMPDIR/constraints.txt" \
    --requirement requirements.txt
  rm -r "$packages/coord-$version.dist-info"

  # coord's installation comes last on the search path, so the SDK follows every upgrade.
  shared=$("$python" -Ic 'import coord, pathlib, sysconfig
print(pathlib.Path(coord.__file__).parents[1], sysconfig.get_path("purelib"), sep="\n")')
  uniq <<<"$shared" >"$packages/coord.pth"
  mv "$environment/hidden_drivers.py" "$packages/_coord_hidden_drivers.py"
  "$python" -Ic 'import sys
print(f"import _coord_hidden_drivers; _coord_hidden_drivers.hide_in(*{sys.argv[1].splitlines()})")' \
    "$shared" >>"$packages/coord.pth"
  if [[ -n $needs_sdk ]] && ! "$own" -Ic 'import coord.sync'; then
    echo "coord's SDK does not work with these requirements: allow newer versions of them" >&2
    return 1
  fi
  if [[ -n $program ]] && ! PATH=$environment/bin:$PATH type -P -- "$program" >/dev/null; then
    echo "there is no program $program: add its package to requirements.txt or deploy.toml" >&2
    return 1
  fi
}

rm -rf "$environment"
trap '[[ -e $environment/python-version ]] || rm -rf "$environment"' EXIT
mkdir -p "$environment/tmp"
chmod 750 "$environment"
cp -R source hidden_drivers.py "$environment/"
[[ ! -d wheels ]] || cp -R wheels "$environment/"
chown -R "$user:" "$environment"
export environment python program needs_sdk
# In a session of its own, it cannot reach the terminal of an operator who runs this by hand.
HOME=$environment/tmp TMPDIR=$environment/tmp \
  setsid --wait setpriv --reuid="$user" --regid="$user" --init-groups --no-new-privs \
  bash -euc "$(declare -f install_requirements); install_requirements" </dev/null
chown -h root "$environment"
rm -rf "$environment"/{tmp,wheels,python-version}
# The last file marks the environment as complete, also after a power cut.
sync --file-system "$environment"
"$python" -Ic 'import sys; print("%d.%d" % sys.version_info[:2])' >"$environment/python-version"
