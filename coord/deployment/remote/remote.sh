#!/usr/bin/env bash
# The host's side of `coordctl deploy`. It runs as root for as long as the ssh connection lasts, and
# uses only programs that every Debian system has.
#
# The input consists of these messages:
#   request SIZE INPUT [FOLDER]  A tar file of SIZE bytes follows, and then INPUT bytes for a stream,
#                                which may be kept in FOLDER. The member `arguments` names a function
#                                below and its arguments, each ended by a zero byte.
#   begin                        Runs that function. So nothing ever runs on a part of its input.
#   an empty line                The workstation is still there.
# The first two get a reply: a line with the exit status and a size, and then the output.
#
# When the input ends or stays silent, a stream is stopped. Any other function runs to its end.
set -u
export LC_ALL=C.UTF-8 PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
umask 022
state=/var/lib/coord-deploy lock_file=/run/coord-deploy.lock
disks=(/var/tmp /var/lib /opt)
silence_s=100 # Less than ssh needs to give up, so a stream has stopped when the workstation does.

fact() {
  printf '%s\0' "$1" "$2" "$3"
}

# Runs the command $1, which is split into words, on the other arguments: as many at a time as fit.
batched() {
  # shellcheck disable=SC2086
  (($# < 2)) || printf '%s\0' "${@:2}" | xargs -0 $1 --
}

# Changes nothing. The arguments are pairs of a kind of question and a name.
survey() {
  local unit name kind='' subject files=() sums=() modes=()
  local -A answered=()
  # shellcheck source=/dev/null
  fact host system "$(. /etc/os-release && echo "$ID ${VERSION_ID:-} ${ID_LIKE:-}")"
  # The Python that setup-debian would use.
  fact host python "$({ /opt/coord/bin/python -V || python3 -V ||
    apt-cache policy python3 | grep Candidate:; } | grep -oP ' \K\d+\.\d+')"
  fact host machine "$(uname -m)"
  fact host time "$(date +%s)"
  fact host free "$(df --output=avail --block-size=1M /opt | tail -n 1)"
  fact host addresses "$(hostname -I || true)"
  fact host listening "$(cat /proc/net/tcp /proc/net/tcp6 2>/dev/null | grep ' 0A ' || true)"
  [[ -d /run/systemd/system ]] || return 0
  fact host systemd yes
  for name in deployment origin passwords; do
    [[ ! -e $state/$name ]] || fact host "$name" "$(<"$state/$name")"
  done
  # After an upgrade of Debian, the former Python's packages are still there.
  fact host version "$(find /opt/coord/lib -maxdepth 3 -name 'coord-*.dist-info' -printf '%f\n' |
    sort -V | tail -n 1)"
  if /opt/coord/bin/python -I -c 'import coord' 2>/dev/null; then
    # An installation by hand makes the record outdated.
    [[ /opt/coord/bin/coordd -nt $state/package ]] || fact host package "$(cat "$state/package")"
  else
    # An agent that the directory lacks needs its database's library for the new Python too.
    for name in /opt/coord/lib/*/site-packages; do
      [[ ! -d $name/psycopg ]] || fact library postgres lost
      [[ ! -d $name/pymysql ]] || fact library mariadb lost
    done
  fi
  while read -r unit _; do
    set -- "$@" unit "$unit"
  done < <(systemctl list-units --plain --no-legend 'coordd@*' 'coord-agent@*' 'coord-router@*')
  for unit in "$state"/files/* "$state"/pending/*; do
    [[ ! -e $unit ]] || set -- "$@" unit "${unit##*/}"
  done
  # Not with `shift`, which moves all the other arguments.
  for subject; do
    [[ -n $kind ]] || { kind=$subject && continue; }
    answer "$kind" "$subject"
    kind=''
  done
  batched 'sha256sum --zero' "${files[@]}" >sums
  batched 'stat -L -c %a:%U:%G' "${files[@]}" >modes
  mapfile -d '' sums <sums
  mapfile -t modes <modes
  for name in "${!files[@]}"; do
    fact file "${files[name]}" "${sums[name]::64} ${modes[name]//:/ }"
  done
}

# Answers one question of `survey`, whose `files` and `answered` it extends.
answer() {
  local name
  case ${answered["$1 $2"]:-$1} in
    yes) ;;
    unit)
      fact active "$2" "$(systemctl is-active -- "$2" || true)"
      fact enabled "$2" "$(systemctl is-enabled -- "$2" 2>/dev/null || true)"
      [[ ! -e $state/pending/$2 ]] || fact pending "$2" "$(<"$state/pending/$2")"
      [[ ! -e $state/files/$2 ]] || fact written "$2" "$(<"$state/files/$2")"
      [[ ! -e $state/unfinished/$2 ]] || fact unfinished "$2" "$(
        while read -r name; do [[ ! -f $name ]] || echo "$name"; done <"$state/unfinished/$2"
      )"
      # systemd creates this link when it starts the unit.
      fact outdated "$2" "$(find "/run/systemd/units/invocation:$2" ! -newer /opt/coord/bin/coordd)"
      ;;
    service)
      # An administrator's own unit cannot be masked.
      [[ -f /etc/systemd/system/$2.service ]] ||
        fact service "$2" "$(systemctl is-active -- "$2") $(systemctl is-enabled -- "$2")"
      ;;
    mount)
      name=$2
      until [[ -e $name ]]; do name=$(dirname "$name"); done
      fact mount "$2" "$(findmnt --noheadings --output OPTIONS --target "$name" | tail -n 1)"
      ;;
    name) getent ahosts -- "$2" >/dev/null || fact unresolved "$2" yes ;;
    versions) fact versions "$2" "$(versions "$2")" ;;
    exists) [[ ! -e $2 ]] || fact exists "$2" yes ;;
    file) [[ ! -f $2 ]] || files+=("$2") ;;
    text) [[ ! -f $2 ]] || fact text "$2" "$(<"$2")" ;;
    package) fact package "$2" "$(dpkg-query -W -f '${db:Status-Status}' -- "$2" 2>/dev/null)" ;;
    program) fact program "$2" "$(type -P -- "$2" || true)" ;;
    user)
      # A service's user is complete only with its home, which is deleted with the data.
      name=$(getent passwd -- "$2" || true)
      [[ $name == coord-*":/var/lib/$2:"* && ! -d /var/lib/$2 ]] || fact user "$2" "$name"
      ;;
  esac
  answered["$1 $2"]=yes
}

# Prints "yes" if this process was started before coord was last installed. The times are rounded.
predates_installation() {
  local ticks boot_s
  ticks=$(sed 's/.*) //' "/proc/$1/stat" | cut -d ' ' -f 20)
  boot_s=$(sed -n 's/^btime //p' /proc/stat)
  ((boot_s + ticks / $(getconf CLK_TCK) + 2 > $(stat -c %Y /opt/coord/bin/coordd))) || echo yes
}

# The major versions of a database server that are installed, and then those that apt offers.
versions() {
  case $1 in
    postgres)
      find /usr/lib/postgresql/*/bin/postgres | cut -d / -f 5 | sort -rn
      apt-cache search --names-only '^postgresql-[0-9]+$' | sed 's/^postgresql-//; s/ .*//' | sort -rn
      ;;
    mariadb)
      apt-cache policy mariadb-server | grep -m 1 -oP '(Installed|Candidate): (\d+:)?\K\d+\.\d+'
      ;;
    mysql) mysqld --version | grep -v MariaDB | grep -oP 'Ver \K\d+\.\d+' ;;
  esac
}

# Prints lines with a kind of delay and its samples in microseconds. The arguments are the node's
# data directory or an empty string, and then a host and a port for each other node.
measure() {
  local folder=$1 end=$((${EPOCHREALTIME/./} + 1000000)) start round step file
  printf busy
  # On a current server, a round takes half of the default of `assume_busy`.
  for ((round = 0; round < 4 || (round < 100 && ${EPOCHREALTIME/./} < end); round++)); do
    start=${EPOCHREALTIME/./}
    for ((step = 0; step < 10000; step++)); do :; done
    printf ' %d' $((${EPOCHREALTIME/./} - start))
  done
  until [[ -z $folder || -d $folder ]]; do folder=$(dirname "$folder"); done
  if [[ -n $folder ]] && file=$(mktemp "$folder/.coord-deploy.XXXXXX"); then
    exec 3>"$file"
    rm "$file"
    printf '\nfsync'
    for round in 1 2 3 4 5; do
      dd if=/dev/zero of=/dev/fd/3 bs=4k count=1 conv=notrunc,fdatasync 2>&1 |
        awk '/ copied, / { printf " %d", $(NF - 3) * 1000000 }'
    done
  fi
  shift
  while (($#)); do
    printf '\nround_trip'
    # Nothing listens yet, but a refusal takes a round trip too. A firewall leaves no samples.
    # shellcheck disable=SC2016
    timeout 3 bash -c 'for _ in 1 2 3; do
        start=${EPOCHREALTIME/./}
        : <>"/dev/tcp/$0/$1"
        printf " %d" $((${EPOCHREALTIME/./} - start))
      done' "$(getent ahosts "$1" | awk '{ print $1; exit }')" "$2" || true
    shift 2
  done
  echo
}

# The arguments are a label, a host and a port for each attempt. Prints each label with a result.
# The options make a reset end the handshake, so that no server sees or logs a connection.
try_ports() {
  while (($#)); do
    perl -MIO::Socket::IP -MSocket=:all -e '
      my @options = ([IPPROTO_TCP, TCP_DEFER_ACCEPT], [SOL_SOCKET, SO_LINGER, pack "ii", 1, 0]);
      my $result = IO::Socket::IP->new(
        PeerHost => $ARGV[1], PeerPort => $ARGV[2], Timeout => 4, Sockopts => \@options
      ) ? "open" : $!{ECONNREFUSED} ? "refused" : "failed";
      print "$ARGV[0] $result\n"' -- "$1" "$2" "$3" &
    shift 3
  done | cat
}

# Debian would start and enable the packages' own services, such as a PostgreSQL server on the port
# that the agent needs. policy-rc.d prevents the former, and a systemd preset the latter.
install_packages() {
  policy=/usr/sbin/policy-rc.d preset=/run/systemd/system-preset/00-coord-deploy.preset
  [[ ! -e $policy ]] || grep -q 'coordctl deploy' "$policy" || mv "$policy" "$policy.before-coord"
  trap 'rm -f "$preset" "$policy"; [[ ! -e $policy.before-coord ]] || mv "$policy.before-coord" "$policy"' EXIT
  printf '#!/bin/sh\n# coordctl deploy is installing packages.\nexit 101\n' >"$policy"
  chmod 755 "$policy"
  mkdir -p "${preset%/*}"
  echo 'disable *' >"$preset"
  # Without internet access, the lists that the host already has may be enough.
  apt-get -q update || true
  export NEEDRESTART_SUSPEND=1 # It would restart services that are at work.
  DEBIAN_FRONTEND=noninteractive apt-get -q -o DPkg::Lock::Timeout=300 install --yes --no-remove \
    --no-upgrade --no-install-recommends -- "$@"
  # systemd looks for this library only once, and ignores SocketBindDeny without it.
  [[ " $* " != *' libbpf1 '* ]] || systemctl daemon-reexec
}

create_user() {
  getent passwd -- "$1" ||
    useradd --system --user-group --shell /usr/sbin/nologin --home-dir "/var/lib/$1" -- "$1"
  [[ -d /var/lib/$1 ]] || install -d -m 0700 -o "$1" -g "$(id -g -- "$1")" "/var/lib/$1"
}

# Replaces a file of $state, or removes it if the text is empty.
record() {
  [[ -d $state/unfinished ]] || install -d -m 0700 "$state"{,/pending,/files,/unfinished}
  if [[ -z $2 ]]; then
    rm -f "$state/$1"
  else
    printf '%s\n' "$2" >"$state/new"
    sync "$state/new"
    mv -T "$state/new" "$state/$1"
  fi
  sync "$(dirname "$state/$1")"
}

# For hosts' files from releases up to 0.5.0, which left emptied folders in a service's folder.
# Unlike one that was made by hand, each has a counterpart among the previous files.
remove_leftover_folders() {
  [[ -d $state/previous$1 ]] || return 0
  find "$state/previous$1" -mindepth 1 -depth -type d -printf "$1/%P\0" | xargs -0r rmdir 2>/dev/null || true
}

# Runs a subroutine of change_files.pl, whose text ssh.py puts into this variable.
change_files() {
  printf '%s\0' "${@:2}" | perl -we "${change_files_pl:?}" "$state/previous" "$1"
}

# Records the digest of each password file among the arguments.
keep_passwords() {
  local path
  for path; do
    [[ $path != /*password || ! -f $path ]] ||
      record passwords "$(tail -n 99 "$state/passwords"; sha256sum "$path")"
  done
}

# The arguments are a path, a mode and a group for each of the request's members 0, 1, and so on.
# All files are complete before the first is replaced, so a key and its certificate change together.
place() {
  keep_passwords "$@"
  change_files place "$@"
}

remove() {
  keep_passwords "$@"
  change_files remove "$@"
}

# Undoes `place` and `remove`.
restore() {
  change_files restore "$@"
}

# The arguments are the folder with a service's Python environments, and the one to keep, if any. The
# script that starts that one stays too.
remove_environments() {
  [[ -d $1 ]] || return 0
  find "$1" -mindepth 1 -maxdepth 1 ${2:+-type d ! -path "$2"} -exec rm -rf {} +
  rmdir --ignore-fail-on-non-empty "$1"
}

# Keeps package upgrades from starting these services of the distribution.
mask() {
  record masked "$(cat "$state/masked" 2>/dev/null; printf '%s\n' "$@")"
  systemctl mask -- "$@"
}

# Stops a unit for good.
stop() {
  systemctl stop -- "$1"
  systemctl disable -- "$1"
  systemctl reset-failed -- "$1" || true
}

# The arguments are a stopped unit, and files that it may have beside those on record.
forget() {
  local paths=() files=() path
  mapfile -t paths < <(cat "$state"/{files,unfinished}/"$1")
  for path in "${paths[@]}" "${@:2}"; do
    [[ -d $path ]] || files+=("$path" "$path.coord-new")
    [[ -d $state/previous$path ]] || files+=("$state/previous$path")
  done
  batched 'rm -f' "${files[@]}"
  find /etc/coord-* "/etc/systemd/system/$1.d" -type d -empty -delete || true
  rm -f "$state"/{files,pending,unfinished}/"$1"
}

# Deletes folders, but nothing that is mounted below them. One at a place that the operator has
# chosen is only emptied, because the service's user may not be able to create it again.
delete() {
  local path
  for path; do
    [[ ! -d $path ]] || find "$path/" -xdev -mindepth 1 ! -type d -delete
    find "$path/" -xdev -mindepth 1 -type d -empty -delete || true
    [[ $path != /var/lib/coord* ]] || rmdir "$path" || true
  done
}

# Removes what setup-debian has installed. Debian's packages, users and files of others stay.
uninstall() {
  [[ ! -e $state/masked ]] || xargs systemctl unmask -- <"$state/masked"
  rm -f /usr/local/bin/{coordd,coordctl,coord-agent} \
    /etc/systemd/system/{coordd,coord-agent,coord-router}@.service
  rm -f /etc/needrestart/conf.d/coord.conf
  rmdir /etc/needrestart/{conf.d,} || true
  rm -rf /opt/coord /usr/local/lib/coord \
    "${state:?}"/{deployment,files,masked,new,origin,package,passwords,pending,previous,unfinished}
  find /etc/coord "$state" -maxdepth 1 -type d -empty -delete || true
  systemctl daemon-reload
}

run() {
  timeout 30m "$@"
}

# Runs a command on the request's input, which is a file. Each part of its output is a reply with the
# status 256, so that need not fit on the disk. The last reply has its messages. To stop the command,
# its process group gets SIGTERM repeatedly. It may describe the result after "coord-deploy: note ".
stream() {
  set +e -o pipefail
  # shellcheck disable=SC2016
  "$@" </dev/fd/7 7<&- 8>&- | SHELL=/bin/sh split --bytes=1M --filter='cat >part &&
    echo "coord-deploy: reply 256 $(stat -c %s part)" && cat part && echo coord-deploy: ready' >&8
}

# Lasts as long as this script. If the holder has lost its connection, prints what it is finishing.
lock() {
  flock --wait 5 9 || { cat "$lock_file"; return 1; }
  : >"$lock_file"
  : >"$work/locked"
  # A power cut leaves these. Only the holder of the lock sends files.
  find "${disks[@]/%//}" -maxdepth 1 -name '.coord-upload.*' -user root -exec rm -rf {} + || true
}

refuse() {
  echo "coord-deploy: reply 1 $(printf %s "$1" | wc -c)"
  printf %s "$1"
  exit 1
}

# Copies this many bytes of the input, however long they take. Fails if they stop coming.
take() {
  perl -e 'for (($left, $limit) = @ARGV; $left; $left -= $size) {
      alarm $limit;
      $size = sysread STDIN, $part, $left < 65536 ? $left : 65536 or exit 1;
      print $part or die "$!\n";
    }
    close STDOUT or die "$!\n"' "$1" "$silence_s"
}

# Sets $disk to the folder with the most room, and refuses unless that has room for $1 bytes. Only a
# host without disks uses a tmpfs.
choose_disk() {
  local avoided folder free most=-1 needed=$((($1 >> 20) + 128))
  for avoided in tmpfs nothing; do
    for folder in "${disks[@]}" "${@:2}"; do
      [[ -d $folder && -w $folder && $(stat -f -c %T "$folder") != "$avoided" ]] || continue
      free=$(($(stat -f -c '%a * %S' "$folder") >> 20))
      ((free <= most)) || most=$free disk=$folder
    done
    ((most < 0)) || break
  done
  ((most >= needed)) || refuse "it needs $needed MiB of free disk space in one of: ${disks[*]} ${*:2}"
}

# Leaves the tar file's members in the folder $request, and the input in descriptor 7.
receive() {
  local - disk=$work file error
  set -o pipefail -o noclobber
  (($1 < 1 << 20)) || choose_disk "$1"
  request=$(mktemp -d "$disk/.coord-upload.XXXXXX") || exit
  error=$({ take "$1" | tar -xmi -C "$request" --no-same-owner; } 2>&1) || refuse "$disk: $error"
  mapfile -d '' arguments <"$request/arguments"
  [[ ${arguments[0]} == stream ]] || return 0
  (($2 < 1 << 20)) || choose_disk "$2" "$3"
  file=$(mktemp -u "$disk/pgsql_tmp.XXXXXXXXXX") # PostgreSQL's clones skip such names.
  umask 077
  exec 7>"$file" || exit
  umask 022
  rm "$file"
  chmod 644 /dev/fd/7 # The command may open it again, as another user.
  error=$(take "$2" 2>&1 >&7) || refuse "$disk: $error"
}

operate() {
  (
    set -e
    cd "$request"
    [[ ${arguments[0]} == stream ]] || exec 8>&-
    [[ ${arguments[0]} == lock ]] || exec 9>&-
    "${arguments[@]}"
  ) 8>&1 >"$work/output" 2>"$work/errors"
  local status=$? kept
  kept=$((status ? 4000 : 1000000)) # A restore's warnings name all that it has left out.
  [[ $status == 0 && ${arguments[0]} != stream ]] || tail -c "$kept" "$work/errors" >>"$work/output"
  echo "$status" >"$work/status"
  rm -rf "$request"
  echo "coord-deploy: reply $status $(stat -c %s "$work/output")"
  cat "$work/output"
}

# Sets $job to the operation's process group. All processes of a stream share the lock of a file.
begin() {
  rm -f "$work/status" "$work/running"
  [[ ${arguments[0]} != stream ]] || { exec 6>"$work/running" && flock 6; } || exit
  set -m
  operate </dev/null &
  job=$!
  set +m
  exec 6>&- 7>&-
}

# A process that is just being started can miss a signal, so it is repeated.
stop_stream() {
  for _ in {1..120}; do
    # No process may run while another has ended: it would take that for the end of its input.
    kill -STOP -- "-$job"
    kill -TERM -- "-$job"
    kill -CONT -- "-$job"
    ! flock --wait 0.5 "$work/running" true || return 0
  done
  kill -KILL -- "-$job"
}

# The last line tells the workstation how a stream has ended.
leave() {
  local result=''
  trap '' HUP INT TERM PIPE
  if [[ -n $job ]]; then
    [[ ! -e $work/locked ]] || echo "${arguments[0]}" >"$lock_file"
    if [[ ${arguments[0]} == stream ]]; then
      [[ -z $(jobs -r) ]] || stop_stream
      result="$(cat "$work/status" || echo stopped) $(sed -n 's/^coord-deploy: note //p' "$work/errors" | tail -n 1)"
    fi
    wait
  fi
  rm -rf "$work" "$request"
  exec 9>&-
  [[ -z $result ]] || timeout 20 echo "coord-deploy: ended $result"
} 2>/dev/null

# systemd gives login sessions as much CPU time as all services together, whatever their nice value.
# On a slow host, that can cost a primary its lease. A host without coord is measured at full speed.
if compgen -G '/run/systemd/units/invocation:coord*.service' >/dev/null; then
  busctl call org.freedesktop.systemd1 /org/freedesktop/systemd1 org.freedesktop.systemd1.Manager \
    StartTransientUnit 'ssa(sv)a(sa(sv))' "coordctl-$$.scope" fail \
    3 PIDs au 1 $$ CPUWeight t 20 CollectMode s inactive-or-failed 0 &>/dev/null
fi
exec 9>>"$lock_file"
chmod 600 "$lock_file"
job='' request=''
work=$(mktemp -d /var/tmp/coord-deploy.XXXXXX) || exit
trap leave EXIT
echo "coord-deploy: ready"
while read -r -t "$silence_s" message size input folder; do
  case $message in
    request)
      wait
      job=''
      receive "$size" "$input" "$folder"
      echo "coord-deploy: reply 0 0"
      ;;
    begin) begin ;;
    ?*) exit 1 ;;
  esac
done
