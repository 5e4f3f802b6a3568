/* Linked into the static glibc build only.
 *
 * A static glibc would load the modules that /etc/nsswitch.conf names (systemd, sss, myhostname) from the machine it runs on.
 * They belong to another glibc and can crash the process. Like musl, use only the built-in files and dns lookups. */
#include <nss.h>

#if !__GLIBC_PREREQ(2, 34)
#error "This glibc has no built-in name services; glibc 2.34 or newer is required. Build on a newer system, or install Rust's musl target."
#endif

__attribute__((constructor)) static void use_builtin_name_services(void) {
    __nss_configure_lookup("passwd", "files");
    __nss_configure_lookup("group", "files");
    __nss_configure_lookup("initgroups", "files");
    __nss_configure_lookup("hosts", "files dns");
}
