//! Decides on which mount a directory is, and whether it has left the one on which it was.
//!
//! Mounts are compared by their mount points. Device numbers change when a share is mounted again.

use std::path::{Path, PathBuf};

/// A line of Linux's `/proc/self/mountinfo`.
struct Mount<'a> {
    id: &'a str,
    parent: &'a str,
    /// The folder of the file system that is mounted.
    root: PathBuf,
    point: PathBuf,
    kind: &'a str,
    source: &'a str,
}

impl<'a> Mount<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (mount, file_system) = line.split_once(" - ")?;
        let (mut mount, mut file_system) = (mount.split(' '), file_system.split(' '));
        Some(Self {
            id: mount.next()?,
            parent: mount.next()?,
            root: unescaped(mount.nth(1)?),
            point: unescaped(mount.next()?),
            kind: file_system.next()?,
            source: file_system.next()?,
        })
    }

    /// True if it has no files of its own: an automounter's placeholder, or a folder that is bound onto itself, as
    /// systemd does for `ReadWritePaths`.
    fn only_covers(&self, parent: &Self) -> bool {
        let covered = self.point.strip_prefix(&parent.point).map(|below| parent.root.join(below));
        self.kind == "autofs"
            || ((self.kind, self.source) == (parent.kind, parent.source) && covered.is_ok_and(|it| it == self.root))
    }
}

fn unescaped(field: &str) -> PathBuf {
    field.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\").into()
}

/// Returns where the file system behind the mount `id` is mounted, from the text of `/proc/self/mountinfo`. A mount that
/// is not listed, because it was detached or lies outside a chroot, counts as `/`.
pub fn mount_point(mountinfo: &str, id: &str) -> PathBuf {
    let mounts: Vec<_> = mountinfo.lines().filter_map(Mount::parse).collect();
    let find = |id: &str| mounts.iter().find(|mount| mount.id == id);
    let mut upward = std::iter::successors(find(id), |mount| find(mount.parent)).take(mounts.len());
    let own = upward.find(|mount| find(mount.parent).is_none_or(|parent| !mount.only_covers(parent)));
    own.map_or_else(|| PathBuf::from("/"), |mount| mount.point.clone())
}

/// True if a directory below the mount point `recorded` is now on a mount above it. `directory` has no symbolic links.
pub fn has_left(directory: &Path, recorded: &Path, current: &Path) -> bool {
    directory.starts_with(recorded) && recorded != current && recorded.starts_with(current)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_mount_with_files_of_its_own_counts() {
        let mountinfo = "\
            1 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
            2 1 0:40 / /mnt/the\\040share rw shared:7 - nfs4 nas:/export rw\n\
            3 2 0:40 /out /mnt/the\\040share/out rw - nfs4 nas:/export rw\n\
            4 1 8:1 /srv/out /srv/out rw - ext4 /dev/sda1 rw\n\
            5 1 8:1 /data /srv/bound rw - ext4 /dev/sda1 rw\n\
            6 1 0:41 / /auto rw - autofs systemd-1 rw\n\
            7 6 0:42 / /auto rw - cifs //nas/in rw\n\
            8 1 0:43 / /run rw - tmpfs tmpfs rw\n\
            9 8 0:44 / /run/out rw - tmpfs tmpfs rw\n";
        for (id, expected) in [
            ("1", "/"),
            ("2", "/mnt/the share"),
            ("3", "/mnt/the share"),
            ("4", "/"),
            ("5", "/srv/bound"),
            ("6", "/"),
            ("7", "/auto"),
            ("9", "/run/out"),
            ("99", "/"),
        ] {
            assert_eq!(mount_point(mountinfo, id), Path::new(expected), "{id}");
        }
    }

    #[test]
    fn a_directory_has_left_its_mount_only_for_one_above() {
        for (directory, current, expected) in [
            ("/mnt/nas/out", "/", true),
            ("/mnt/nas", "/mnt", true),
            ("/mnt/nas/out", "/mnt/nas", false),
            ("/mnt/nas/out", "/mnt/nas/out", false),
            // The path is a symbolic link that leads elsewhere now.
            ("/mnt/nas2/out", "/", false),
        ] {
            assert_eq!(has_left(directory.as_ref(), "/mnt/nas".as_ref(), current.as_ref()), expected, "{directory}");
        }
    }
}
