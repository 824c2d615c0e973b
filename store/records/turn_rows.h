/* The row with the deploys that have a turn (cmd/modules/deploy/server/deploy_turns.h). */
#pragma once

#include "store/store.h"

/* Get the text of the row, which is empty if there is none. */
int turn_rows_get(struct store *s, struct arena *a, struct str *text, struct err *err) MUST_USE;
int turn_rows_put(struct store *s, struct str text, struct err *err) MUST_USE; /* empty: delete */
