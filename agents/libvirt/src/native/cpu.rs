//! The binding for libvirt's baseline of CPUs as the hypervisor can provide them, which crate `virt` lacks.

use std::ffi::{CStr, CString};
use std::ptr::null;
use virt::connect::Connect;

/// Completes a `<cpu>` with all features of its model, and leaves out those that cannot migrate.
/// `hypervisor` is `kvm` or `qemu`. `None` if libvirt cannot do that, as on most other architectures than x86.
pub(crate) fn expanded_cpu(connect: &Connect, hypervisor: &str, cpu: &str) -> Option<String> {
    let (hypervisor, cpu) = (CString::new(hypervisor).ok()?, CString::new(cpu).ok()?);
    let mut cpus = [cpu.as_ptr()];
    let flags = virt_sys::VIR_CONNECT_BASELINE_CPU_EXPAND_FEATURES | virt_sys::VIR_CONNECT_BASELINE_CPU_MIGRATABLE;
    // SAFETY: the connection and the strings outlive the call, and null selects the default emulator, architecture and
    // machine type.
    let xml = unsafe {
        let (connect, kind) = (connect.as_ptr(), hypervisor.as_ptr());
        virt_sys::virConnectBaselineHypervisorCPU(connect, null(), null(), null(), kind, cpus.as_mut_ptr(), 1, flags)
    };
    if xml.is_null() {
        return None;
    }
    // SAFETY: libvirt has returned a terminated string, which the caller must free.
    unsafe {
        let text = CStr::from_ptr(xml).to_string_lossy().into_owned();
        nix::libc::free(xml.cast());
        Some(text)
    }
}
