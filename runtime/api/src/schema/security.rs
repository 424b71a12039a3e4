//! Manifest schema of security contexts. `warned` marks a field that is accepted with a warning because it has no
//! effect, and `except` lists values that cause no warning.

use super::Type::*;
use super::{Object, field, object};

pub(super) static POD_SECURITY_CONTEXT: Object = object(
    "PodSecurityContext",
    &[
        field("appArmorProfile", Object(&APP_ARMOR_PROFILE))
            .warned("a WebAssembly module makes no system calls: there is nothing to confine"),
        field("fsGroup", Int64),
        field("fsGroupChangePolicy", Str),
        field("runAsGroup", Int64),
        field("runAsNonRoot", Bool),
        field("runAsUser", Int64),
        field("seLinuxChangePolicy", Str)
            .warned("a WebAssembly module makes no system calls: there is nothing to confine"),
        field("seLinuxOptions", Object(&SE_LINUX_OPTIONS))
            .warned("a WebAssembly module makes no system calls: there is nothing to confine"),
        field("seccompProfile", Object(&SECCOMP_PROFILE)),
        field("supplementalGroups", List(&Int64)),
        field("supplementalGroupsPolicy", Str)
            .warned("group memberships defined in the image are ignored")
            .except(&["Strict"]),
        field("sysctls", List(&Object(&SYSCTL))).warned("a WebAssembly module has no kernel parameters"),
        field("windowsOptions", Object(&WINDOWS_SECURITY_CONTEXT_OPTIONS)).warned("this is not a Windows node"),
    ],
);
pub(super) static SECURITY_CONTEXT: Object = object(
    "SecurityContext",
    &[
        field("allowPrivilegeEscalation", Bool).warned("a WebAssembly module has no privileges").except(&["false"]),
        field("appArmorProfile", Object(&APP_ARMOR_PROFILE))
            .warned("a WebAssembly module makes no system calls: there is nothing to confine"),
        field("capabilities", Object(&CAPABILITIES)),
        field("privileged", Bool).warned("a WebAssembly module has no privileges").except(&["false"]),
        field("procMount", Str).warned("the emulated /proc has no masked paths").except(&["Default"]),
        field("readOnlyRootFilesystem", Bool),
        field("runAsGroup", Int64),
        field("runAsNonRoot", Bool),
        field("runAsUser", Int64),
        field("seLinuxOptions", Object(&SE_LINUX_OPTIONS))
            .warned("a WebAssembly module makes no system calls: there is nothing to confine"),
        field("seccompProfile", Object(&SECCOMP_PROFILE)),
        field("windowsOptions", Object(&WINDOWS_SECURITY_CONTEXT_OPTIONS)).warned("this is not a Windows node"),
    ],
);
pub(super) static APP_ARMOR_PROFILE: Object =
    object("AppArmorProfile", &[field("localhostProfile", Str), field("type", Str)]);
pub(super) static CAPABILITIES: Object = object("Capabilities", &[field("add", List(&Str)), field("drop", List(&Str))]);
pub(super) static SE_LINUX_OPTIONS: Object =
    object("SELinuxOptions", &[field("level", Str), field("role", Str), field("type", Str), field("user", Str)]);
pub(super) static SECCOMP_PROFILE: Object = object(
    "SeccompProfile",
    &[
        field("localhostProfile", Str),
        field("type", Str)
            .warned("a WebAssembly module makes no system calls: there is nothing to confine")
            .except(&["RuntimeDefault"]),
    ],
);
pub(super) static WINDOWS_SECURITY_CONTEXT_OPTIONS: Object = object(
    "WindowsSecurityContextOptions",
    &[
        field("gmsaCredentialSpec", Str),
        field("gmsaCredentialSpecName", Str),
        field("hostProcess", Bool),
        field("runAsUserName", Str),
    ],
);
pub(super) static SYSCTL: Object = object("Sysctl", &[field("name", Str), field("value", Str)]);
