# Places, removes and restores a host's files for remote.sh. A service may have tens of thousands of
# files, so no process is started for each. It needs only perl-base, which every Debian system has.
#
# The command line has the folder for previous versions, and the name of a subroutine. The input has
# that subroutine's arguments, each ended by a zero byte.
use strict;
use Fcntl;
my ($previous, $action) = @ARGV;
my @arguments = split /\0/, do { local $/; <STDIN> };

sub parent { $_[0] =~ s,/[^/]*$,,r }

sub existing_part {
  my ($path) = @_;
  $path = parent($path) until $path eq '' || -e $path;
  $path;
}

sub run_batched {
  my ($command, @paths) = @_;
  system(@$command, '--', splice @paths, 0, 400) == 0 or die "$command->[0] failed\n" while @paths;
}

# Takes a list of files for each target folder. cp also keeps links and extended attributes.
sub copy_all {
  my %sources = @_;
  run_batched(['cp', '-a', '-t', "$_/"], @{ $sources{$_} }) for keys %sources;
}

sub make_folder {
  my ($folder, $gid) = @_;
  return if $folder eq '' || -d $folder;
  make_folder(parent($folder), $gid);
  mkdir $folder, $gid ? 0750 : 0755 and (!$gid || chown -1, $gid, $folder)
    or die "cannot create $folder: $!\n";
}

# Removes the folders of a service or of drop-ins that the removal of this file has left empty.
sub remove_empty_parents {
  my $folder = parent($_[0]);
  $folder = parent($folder)
    while $folder =~ m,^/etc/(coord-.*/|systemd/system/.*\.d$), && (!-e $folder || rmdir $folder);
}

sub remove_files {
  for my $path (@_) {
    !-f $path or unlink $path or die "cannot remove $path: $!\n";
    remove_empty_parents($path);
  }
}

# Afterwards, each path is a file below $previous if and only if it is one on the host.
sub keep_previous {
  my %sources;
  for my $path (@_) {
    my $copy = "$previous$path";
    !-f $copy or unlink $copy or die "cannot remove $copy: $!\n";
    next unless -f $path;
    mkdir parent($previous), 0700;
    # An earlier version may have had a folder at this path, or a file at that of a parent.
    run_batched(['rm', '-r'], $copy) if -d $copy;
    my $found = existing_part($copy);
    unlink $found unless -d $found;
    make_folder(parent($copy), 0);
    push @{ $sources{ parent($copy) } }, $path;
  }
  copy_all(%sources);
}

sub stage {
  my ($path, $mode, $gid, $source) = @_;
  my ($found, $new) = (existing_part($path), "$path.coord-new");
  die "$path cannot be written because of files that deploy has not placed: move $found away\n"
    if -d $path || ($found ne $path && -f $found);
  make_folder(parent($path), $gid);
  unlink $new;
  local $/ = \(1 << 20);
  open my $input, '<', $source or die "cannot read $path from the request: $!\n";
  sysopen my $output, $new, O_WRONLY | O_CREAT | O_EXCL, 0600 or die "cannot create $new: $!\n";
  print {$output} $_ or die "cannot write $new: $!\n" while <$input>;
  close $output and chown 0, $gid, $new and chmod oct $mode, $new or die "cannot write $new: $!\n";
}

# Each sync waits for the disk. Beyond a few, one for the whole file system is faster.
sub sync_all {
  return run_batched(['sync'], @_) if @_ <= 100;
  my %by_device = map { (lstat)[0] => $_ } @_;
  run_batched(['sync', '--file-system'], values %by_device);
}

sub put_into_place {
  sync_all(map { "$_.coord-new" } @_);
  rename "$_.coord-new", $_ or die "cannot replace $_: $!\n" for @_;
  my %folders = map { parent($_) . '/' => 1 } @_;
  sync_all(keys %folders);
}

sub place {
  my (@files, %gids);
  while (my ($path, $mode, $group) = splice @_, 0, 3) {
    $gids{$group} //= getgrnam($group) // die "there is no group $group\n";
    push @files, [$path, $mode, $gids{$group}, scalar @files];
  }
  my @paths = map { $_->[0] } @files;
  keep_previous(@paths);
  return put_into_place(@paths) if eval { stage(@$_) for @files; 1 };
  my $error = $@;
  remove_files(map { "$_.coord-new" } @paths); # They may have filled the disk.
  die $error;
}

sub remove {
  # Another unit that shares a file may have removed it, and its copy must stay.
  keep_previous(grep { -f } @_);
  remove_files(@_);
}

# New files go first, because one may be where a folder was.
sub restore {
  remove_files(grep { -f && !-f "$previous$_" } @_);
  my @paths = grep { -f "$previous$_" } @_;
  my %sources;
  for my $path (@paths) {
    # cp can give a file another name only if it copies no other.
    my $link = "$previous$path.coord-new";
    unlink $link, "$path.coord-new";
    link "$previous$path", $link or die "cannot create $link: $!\n";
    make_folder(parent($path), (lstat $link)[5]);
    push @{ $sources{ parent($path) } }, $link;
  }
  copy_all(%sources);
  unlink map { @$_ } values %sources;
  put_into_place(@paths);
}

main->can($action)->(@arguments);
