/* A sketch of a set, from which the holder of a similar set finds the exact difference. Its size
 * depends on the largest difference that it can show, not on the sets.
 *
 * Flow:      an agent sends the sketch of what it holds. The server adds its own set, so that the
 *            common members cancel out, and reads the ids of the others. It sends the members that
 *            it has of these, and the remaining ids, which the agent drops.
 * Limits:    a difference of more than about twice the width cannot be read, and by chance about
 *            one in a hundred smaller ones. The whole set is sent then.
 * Threads:   any; the functions are pure.
 * Source:    D. Eppstein, M. Goodrich, F. Uyeda, G. Varghese, "What's the Difference? Efficient Set
 *            Reconciliation without Prior Context".
 */
#pragma once

#include "mesh/base/str.h"

#define SKETCH_ROWS      3u
#define SKETCH_WIDTH_MAX 256u
#define SKETCH_CELLS     ((size_t)SKETCH_ROWS * SKETCH_WIDTH_MAX)
#define SKETCH_SET_MIN   64u /* a smaller set is not worth a sketch */

struct json_writer;

/* An id, which must be a hash, is in one cell of each row. */
struct sketch {
    size_t width; /* a power of two */
    struct sketch_cell {
        uint64_t id;    /* the exclusive or of its ids */
        uint32_t check; /* and of their checksums */
    } cells[SKETCH_ROWS][SKETCH_WIDTH_MAX];
};

void sketch_init(struct sketch *s, size_t set_size); /* the width suits a set of that size */
void sketch_add(struct sketch *s, uint64_t id);      /* a second time removes it */
void sketch_add_all(struct sketch *s, const struct sketch *from); /* `from` is at least as wide */
void sketch_write(const struct sketch *s, struct json_writer *w, const char *name);
bool sketch_read(struct str text, struct sketch *out) MUST_USE;

struct sketch_difference {
    uint64_t ids[SKETCH_CELLS]; /* sorted */
    bool is_taken[SKETCH_CELLS];
    size_t count;
    uint64_t filter[SKETCH_WIDTH_MAX]; /* a bit for each id, to answer most questions quickly */
};

/* Empty a sketch to which two sets were added. Returns false if they differ too much. */
bool sketch_solve(struct sketch *s, struct sketch_difference *out) MUST_USE;
bool sketch_difference_take(struct sketch_difference *d,
                            uint64_t id); /* false if it lacks the id */
/* Write the ids that were not taken. */
void sketch_difference_write(const struct sketch_difference *d, struct json_writer *w,
                             const char *name);
bool sketch_difference_read(struct str text, struct sketch_difference *out) MUST_USE;
