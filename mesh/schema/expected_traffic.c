#include "mesh/schema/expected_traffic.h"

#include "mesh/base/base.h"

const char *const expected_words[EXPECTED_KINDS] = {"cancelled", "rejected", "waiting", "slow",
                                                    "bursts"};

unsigned expected_parse(struct str list, struct str *unknown)
{
    unsigned bits = 0;
    struct str word;

    *unknown = STR_NONE;
    while (str_next(&list, ',', &word)) {
        unsigned i = 0;

        word = str_trim(word);
        while (i < EXPECTED_KINDS && !str_eq(word, str_from(expected_words[i])))
            i++;
        if (i < EXPECTED_KINDS)
            bits |= BIT(i);
        else if (word.n > 0)
            *unknown = word;
    }
    return bits;
}
