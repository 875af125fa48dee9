//! A sample resource group for tests and benchmarks: a virtual IP, ext4 on the [`crate::device`], PostgreSQL and nginx.
//!
//! A [`Client`] writes through all of them, and [`Holders`] watches which hosts have the address and the file system.

mod client;
mod holders;
mod protocols;

pub use client::{Client, Program};
pub use holders::{Holders, Thing};

use crate::disk::System;
use crate::thread::BASE;
use crate::{Host, Lab, command, device, disk};
use anyhow::{Context, Result};
use std::net::Ipv4Addr;
use std::process::Command;
use std::time::Duration;

/// The address of the service, in the lab's network.
pub const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 100);
/// The mount point of the file system.
pub const DATA: &str = "/srv/data";

/// The resources that Belay has built in.
#[must_use]
pub fn storage_and_address() -> String {
    let device = device::PATH;
    format!(r#"<fs name="data" device="{device}" mountpoint="{DATA}" fstype="ext4"/><ip address="{ADDRESS}"/>"#)
}

/// The parameters of the OCF agent `pgsql`.
///
/// # Errors
/// When PostgreSQL is not installed.
pub fn pgsql_parameters() -> Result<Vec<(&'static str, String)>> {
    let programs = postgres_programs()?;
    Ok(vec![
        ("pgctl", format!("{programs}/pg_ctl")),
        ("psql", format!("{programs}/psql")),
        ("pgdata", format!("{DATA}/db")),
        ("logfile", format!("{DATA}/db/log")),
    ])
}

/// An `<ocf>` of `cluster.conf`. `more` follows its parameters.
#[must_use]
pub fn ocf(attributes: &str, parameters: &[(&str, String)], more: &str) -> String {
    let parameter = |(name, value): &(&str, String)| format!(r#"<parameter name="{name}" value="{value}"/>"#);
    format!("<ocf {attributes}>{}{more}</ocf>", parameters.iter().map(parameter).collect::<String>())
}

/// Makes the file system with an empty table and an empty directory, and configures nginx. The hosts must be off.
///
/// # Errors
/// When a program is missing or fails.
pub fn prepare(lab: &Lab) -> Result<()> {
    let mut script = Command::new("unshare");
    script.args(["--mount", "sh", "-e", "-c", MAKE_FILE_SYSTEM]).current_dir("/").env("programs", postgres_programs()?);
    let first = lab.hosts().first().context("the lab has no hosts")?;
    script.env("file", format!("{BASE}/shared/{}", device::FILE)).env("root", format!("{BASE}/{}/root", first.name));
    lab.thread().ask(move |_| command::must(&mut script, Duration::from_secs(300)))?;
    lab.hosts().iter().try_for_each(|host| {
        lab.with_disk(&host.name, |root| {
            std::fs::create_dir_all(root.join(DATA.trim_start_matches('/')))?;
            disk::put(root, "etc/nginx/nginx.conf", &NGINX.replace("@DATA@", DATA))
        })
    })
}

/// nginx never calls `fsync`. With `chattr +SD`, the kernel writes its files and their names before nginx answers.
///
/// The files are made with the users and the PostgreSQL of a host's system.
const MAKE_FILE_SYSTEM: &str = r#"
truncate --size=256M "$file"
mkfs.ext4 -q -b 4096 -N 65536 -E lazy_itable_init=0 "$file"
mount -o loop "$file" "$root/mnt"
mount --rbind /dev "$root/dev"
chroot "$root" sh -e <<'END'
cd /mnt
install -d -o www-data www incoming
chattr +SD www incoming
install -d -o postgres -m 700 db
as_postgres() { setpriv --reuid=postgres --regid=postgres --clear-groups "$@"; }
as_postgres "$programs/initdb" --no-sync --no-locale --auth=trust --wal-segsize=1 db
echo 'host all all 10.77.0.0/24 trust' >>db/pg_hba.conf
printf '%s\n' "listen_addresses = '*'" 'shared_buffers = 16MB' 'max_wal_size = 16MB' 'min_wal_size = 4MB' \
    'recovery_init_sync_method = syncfs' >>db/postgresql.conf
echo 'create table writes (number bigint)' | as_postgres "$programs/postgres" --single -D db postgres
END
umount "$root/mnt"
"#;

const NGINX: &str = "user www-data;\npid /run/nginx.pid;\nerror_log stderr;\nevents {}\n\
    http {\n  access_log off;\n  client_body_temp_path @DATA@/incoming;\n  \
    server {\n    listen 80;\n    root @DATA@/www;\n    dav_methods PUT;\n  }\n}\n";

/// The directory with PostgreSQL's programs on the hosts. Debian has one for each version.
fn postgres_programs() -> Result<String> {
    let (System::Configured(system) | System::Plain(system)) = System::usual()?;
    let versions = std::fs::read_dir(system.join("usr/lib/postgresql")).into_iter().flatten().flatten();
    let newest = versions.filter(|it| it.path().join("bin/initdb").exists()).map(|it| it.file_name()).max();
    let newest = newest.context("the lab needs the package postgresql (`make test` installs it)")?;
    Ok(format!("/usr/lib/postgresql/{}/bin", newest.display()))
}

impl Program {
    /// The id of its main process inside a host.
    ///
    /// # Errors
    /// When it has not started there.
    pub fn pid(self, host: &Host) -> Result<i32> {
        Ok(host.must(&format!("head --lines=1 {}", self.pid_file()))?.trim().parse()?)
    }

    /// Kills its main process and its children, which would otherwise keep answering.
    ///
    /// # Errors
    /// When it is not running there.
    pub fn kill(self, host: &Host) -> Result<()> {
        let pid = self.pid(host)?;
        // A child may end by itself meanwhile.
        host.must(&format!("kill -STOP {pid} && {{ pkill -KILL --parent {pid}; kill -KILL {pid}; }}")).map(drop)
    }

    fn pid_file(self) -> String {
        match self {
            Self::Nginx => "/run/nginx.pid".to_owned(),
            Self::Postgres => format!("{DATA}/db/postmaster.pid"),
        }
    }
}
