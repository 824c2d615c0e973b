/* Closes the backends of a restricted site to callers outside the mesh.
 *
 * Flow:      the server says which workloads of each backend accept plaintext. A PeerAuthentication
 *            for them joins the documents of the site, so that one revision has both. It does not
 *            belong to the site, and stays when the restrictions or the site are removed.
 * Errors:    told (tell.h). -1 means success, and other values are exit codes.
 */
#pragma once

#include "cmd/common/call.h"
#include "cmd/modules/sites/plan/plan.h"

/* Add the PeerAuthentications to the documents of the plan, and the names of the hosts that must
 * have them to the list `hosts`, in the arena of the call. With `names_restriction`, that includes
 * backends that were restricted before. Without `is_forced`, refuse to change a document that has
 * an owner, and to restrict a backend outside the mesh. */
int publish_secure(struct call *c, struct site_plan *plan, bool is_forced, bool names_restriction,
                   struct node *hosts);
/* Refuse the change if a caller would be locked out. The call has the response to its dry run. */
int publish_check_callers(const struct call *c);
/* Return a response that has only the results for the site's own documents. */
const struct node *publish_own_results(const struct node *response, struct arena *a);
void publish_tell_secured(const struct api_user *user, const struct site_plan *plan);
