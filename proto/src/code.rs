//! The result of a request, with the numbers, texts and exit statuses that scripts around `clusvcadm` use.

use crate::table::table;
use serde::{Deserialize, Serialize};
use std::fmt;

table! {
    /// The result of a request. Names, texts and numbers follow rgmanager 3.1.8.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum Code {
        /// The request succeeded.
        Success => (0, "Success"),
        /// The request failed.
        Failure => (-1, "Failure"),
        /// The request failed, and the service is now `failed`.
        Aborted => (-2, "Aborted; service failed"),
        /// The configuration has no such service.
        NoService => (-4, "Service does not exist"),
        /// The same service is being relocated right now.
        Deadlock => (-5, "Operation would cause a deadlock"),
        /// A temporary obstacle.
        Again => (-6, "Temporary failure; try again"),
        /// A dependency or `exclusive` forbids it.
        Depend => (-7, "Operation violates dependency rule"),
        /// The request is not possible in the service's state.
        Invalid => (-8, "Invalid operation for resource"),
        /// The cluster is not quorate.
        Quorum => (-9, "Operation requires quorum"),
        /// The service already runs. For scripts this counts as success.
        Running => (-10, "Service is already running"),
        /// The service is frozen.
        Frozen => (-11, "Failure: Service is frozen"),
        /// The target member is offline or does not exist.
        NoNode => (-12, "Target node dead / nonexistent"),
        /// The cluster must fence a host first.
        Fencing => (-13, "Fencing operation pending; try again later"),
        /// No member may run this service.
        Domain => (-15, "Service not runnable"),
        /// The request failed, and the service runs on its original owner.
        RunningOnOriginal => (-17, "Failed; service running on original owner"),
        /// The caller may not change the cluster.
        Permission => (-18, "Permission denied"),
        /// The request succeeded with a warning. The log has details.
        Warning => (-19, "Warning; see system logs"),
    }
    fn row(self) -> (i32, &'static str);
}

impl Code {
    /// rgmanager's number, 0 or negative.
    #[must_use]
    pub fn number(self) -> i32 {
        self.row().0
    }

    /// The sentence `clusvcadm` prints.
    #[must_use]
    pub fn text(self) -> &'static str {
        self.row().1
    }

    /// The exit status of `clusvcadm`: the number as an unsigned byte; "already running" counts as success.
    #[must_use]
    pub fn exit_status(self) -> u8 {
        match self {
            Self::Running => 0,
            other => other.number().rem_euclid(256).try_into().unwrap_or(255),
        }
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

crate::since! {
    enum Code {
        FIRST: Success, Failure, Aborted, NoService, Deadlock, Again, Depend, Invalid, Quorum, Running, Frozen, NoNode,
            Fencing, Domain, RunningOnOriginal, Permission, Warning;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_statuses_equal_those_of_rgmanager() {
        assert_eq!(Code::Success.exit_status(), 0);
        assert_eq!(Code::Running.exit_status(), 0);
        assert_eq!(Code::Failure.exit_status(), 255);
        assert_eq!(Code::NoService.exit_status(), 252);
        assert_eq!(Code::Quorum.exit_status(), 247);
        assert_eq!(Code::NoNode.exit_status(), 244);
        assert_eq!(Code::RunningOnOriginal.exit_status(), 239);
        assert_eq!(Code::Warning.exit_status(), 237);
    }

    #[test]
    fn no_two_codes_share_a_number() {
        for pair in Code::ALL.windows(2) {
            assert!(pair[0].number() > pair[1].number(), "{pair:?}");
        }
    }
}
