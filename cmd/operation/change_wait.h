/* --wait: poll the hosts until those that a change concerns have it. */
#pragma once

#include "cmd/common/call.h"

/* `answer` is the response to the change, with the hosts that it concerns among those that are not
 * connected. Returns an exit code. With `is_quiet`, success prints nothing. It is a conflict if a
 * later revision changes one of the documents meanwhile. */
int change_wait(const struct api_user *user, const struct node *answer, int64_t timeout_ms,
                bool is_quiet);
/* The same for a change of a part of its documents. Only an undo or a rollback is a conflict. */
int change_wait_for_part(const struct api_user *user, const struct node *answer, int64_t timeout_ms,
                         bool is_quiet);
/* For a command that protects something and does not wait: give the connected hosts a moment, and
 * fail if one of them cannot close a port. The functions above fail then too. `answer` may
 * name further documents in `policies`. */
int change_check_guards(const struct api_user *user, const struct node *answer);

/* Fails if the response says that the server holds back its rules. Returns -1, or an exit code. */
int change_check_hold(const struct api_user *user, const struct node *answer);

size_t change_count(const struct node *answer); /* of the results that change a document */
