/* scripts/package links this file into the static binary.
 *
 * A static glibc loads the modules that /etc/nsswitch.conf names, such as those of systemd. If they
 * belong to another version of glibc, the process crashes. So use only the built-in ones.
 */
#include <nss.h>

__attribute__((constructor)) static void use_built_in_modules(void) {
    __nss_configure_lookup("hosts", "files dns");
    __nss_configure_lookup("passwd", "files");
    __nss_configure_lookup("group", "files");
}
