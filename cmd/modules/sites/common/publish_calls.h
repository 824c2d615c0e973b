/* The requests to the API that the steps of weft publish share.
 *
 * Errors:    told (tell.h), except by publish_get. -1 means success, CHANGED_MEANWHILE that the
 *            mesh is not at the expected revision, and other values are exit codes.
 */
#pragma once

#include "cmd/common/call.h"

#define CHANGED_MEANWHILE (-2)

/* Return "&NAME=VALUE", or nothing for an empty value. */
const char *publish_parameter(struct call *c, const char *name, struct str value);
/* GET the part of a list that these parameters select; all if they are too long or invalid. */
int publish_get(struct call *c, const char *path, const char *filter, struct err *err) MUST_USE;
int publish_fetch(struct call *c, const char *path,
                  const char *filter); /* it needs the status 200 */
/* Make these the only documents of the site. */
int publish_apply(struct call *c, struct str label, const struct node *documents,
                  const char *parameters);
