/* The annotation of a DestinationRule that lists what is normal in the traffic of its host. It
 * changes verdicts and alerts, and no count. */
#pragma once

#include "mesh/base/str.h"

#define EXPECTED_ANNOTATION "weft/expected"

enum expected {
    EXPECTED_CANCELLED,
    EXPECTED_REJECTED,
    EXPECTED_WAITING,
    EXPECTED_SLOW,
    EXPECTED_BURSTS,
    EXPECTED_KINDS
};

extern const char *const expected_words[EXPECTED_KINDS];

/* Returns a bit for each word of a list with commas. `unknown` gets the last other word. */
unsigned expected_parse(struct str list, struct str *unknown);
