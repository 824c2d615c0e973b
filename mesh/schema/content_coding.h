/* The content codings that a gateway can apply.
 *
 * Source:    RFC 9110, sections 8.4.1 and 12.5.3.
 */
#pragma once

#include "mesh/base/str.h"

enum content_coding { CODING_NONE, CODING_GZIP, CODING_BROTLI, CODING_ZSTD, CODINGS };

enum content_coding content_coding_find(struct str name);
struct str content_coding_name(enum content_coding coding);
/* Choose the coding of the list `offered` to which the value of Accept-Encoding gives the highest
 * weight. Among equals the first is chosen. */
enum content_coding content_coding_choose(struct str offered, struct str accepted);
