/* The table of what an upgrade needs (upgrade_steps.def), and which of its steps apply.
 *
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/format/node.h"

enum upgrade_weight { UPGRADE_OUTAGE, UPGRADE_ACTION, UPGRADE_AFTER, UPGRADE_CHANGE };

struct upgrade_condition {
    bool is_known; /* its query decides it, and can not only rule it out */
    const char *sentence, *query;
};

struct upgrade_step {
    const char *release, *feature;
    enum upgrade_weight weight;
    const struct upgrade_condition *condition;
    const char *text; /* in Markdown */
};

const struct upgrade_step *upgrade_step_at(size_t i); /* NULL past the end */

enum upgrade_verdict { UPGRADE_DOES_NOT_APPLY, UPGRADE_MAY_APPLY, UPGRADE_APPLIES };

/* Judge a condition by the facts (upgrade_query.h). *names is a list of what it holds for. Without
 * the list `status`, no server was asked, and a list that is absent counts as empty. */
enum upgrade_verdict upgrade_judge(const struct upgrade_condition *c, const struct node *facts,
                                   struct arena *a, const struct node **names);
