// A static glibc would load the modules that the node's nsswitch.conf names.
// Those belong to another glibc, and may crash it. These two are built in.

#include <nss.h>

__attribute__((constructor)) static void use_built_in_resolvers(void) {
  __nss_configure_lookup("hosts", "files dns");
}
