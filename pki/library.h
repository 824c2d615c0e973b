/* The TLS library. It is linked statically, so users cannot read its version from a package. */
#pragma once

#include <stdbool.h>

/* Before any use of it; only the first call does something. False: it cannot be used, and its
 * functions fail. */
bool pki_library_start(void);
/* Name and version, such as "mbedTLS 3.6.7". */
const char *pki_library(void);
