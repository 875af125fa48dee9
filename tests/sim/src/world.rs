//! Models of everything around the real nodes and drivers: the daemon's shell, corosync, disks, libvirt, agents and
//! fence devices.

pub(crate) mod cpus;
pub(crate) mod daemon;
pub(crate) mod definitions;
pub(crate) mod disk;
pub(crate) mod disk_locks;
pub(crate) mod fence_executor;
pub(crate) mod guest_pause;
pub(crate) mod hangs;
pub(crate) mod host_health;
pub(crate) mod hosts;
pub(crate) mod hypervisor;
pub(crate) mod local_state;
pub(crate) mod migration;
pub(crate) mod network;
pub(crate) mod patch;
pub(crate) mod resource_agent;
pub(crate) mod resource_executor;
pub(crate) mod resource_orders;
pub(crate) mod resources;
pub(crate) mod ring;
pub(crate) mod storage;
pub(crate) mod storage_faults;
pub(crate) mod virsh_migration;
pub(crate) mod vm_executor;
pub(crate) mod watchdog;
