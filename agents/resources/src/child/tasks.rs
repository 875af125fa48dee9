//! The names by which the agent gives a task to a child process, and what else both must know.

/// The first argument in child mode. The agent's pid, the path of the group's note, its scope and the command follow.
pub(crate) const FLAG: &str = "--child";

/// The prefix that distinguishes the name of a task from that of a program.
pub(crate) const MARK: char = '@';

/// Creates a mountpoint if it is missing, and prints its path with symlinks resolved. A second line follows if a user
/// other than root can replace it.
pub(crate) const MOUNTPOINT: &str = "@the search for the mountpoint";

/// Like `MOUNTPOINT`, but creates nothing.
pub(crate) const FUTURE_MOUNTPOINT: &str = "@the look at the mountpoint";

/// Prints the source of a bind mount in the same way.
pub(crate) const SOURCE: &str = "@the search for the source";

/// Prints the processes in other mount namespaces that still have a device mounted, and sends them the signal if one is
/// given.
pub(crate) const HOLDERS: &str = "@the search for namespaces";

/// The environment variable with a directory that the child enters before it runs the program (`paths::enter`).
pub(crate) const INSIDE: &str = "BELAY_INSIDE";

/// The environment variable with a path that the child opens, so that the program can use it as [`PINNED_PATH`].
pub(crate) const PINNED: &str = "BELAY_PINNED";

pub(crate) const PINNED_PATH: &str = "/proc/self/fd/0";

/// Prints the number of a block device, and nothing for other paths.
pub(crate) const DEVICE: &str = "@the search for the device";

/// Prints `held` if a block device cannot be opened exclusively, because a mount or a driver is using it.
pub(crate) const HELD: &str = "@the look at the device";

/// Reads a directory, and the first block of the device if one is given.
pub(crate) const READ: &str = "@the read test";

/// Writes, syncs and removes a test file in a directory.
pub(crate) const WRITE: &str = "@the write test";

/// Prints the processes that use a mount, and sends them the signal if one is given.
pub(crate) const USERS: &str = "@the search for processes";

/// Unmounts a path. If its parent mount is given, first keeps the unmount from propagating through that.
pub(crate) const UNMOUNT: &str = "@the unmount";

/// Fails if a user other than root can modify or replace a file.
pub(crate) const ONLY_ROOT_WRITES: &str = "@the look at the owner";

/// Runs a command, and adds the login sessions of the processes that it leaves behind to the group.
pub(crate) const WITH_SESSIONS: &str = "@the start";

/// The exit status after an error, as in the shell. Neither LSB nor OCF reads it as "stopped".
pub(crate) const FAILED: u8 = 126;
