#include "mesh/format/diff.h"

#include "mesh/base/arena.h"
#include "mesh/base/bounded.h"

#define CONTEXT   ((size_t)3)
#define CELLS_MAX (1u << 21) /* of the table of common subsequences */

struct lines {
    struct str *items;
    size_t count;
};

/* A line of the output, with the number of lines of each text that precede it. */
struct edit {
    char sign;
    struct str line;
    size_t old, new;
};

struct script {
    struct lines old, new;
    struct edit *edits;
    size_t count;
    size_t old_at, new_at;
};

static struct lines split(struct str text, struct arena *a)
{
    struct lines out = {0};
    struct str rest = text, line;
    size_t count = 0;

    while (str_next(&rest, '\n', &line))
        count++;
    out.items = ARENA_ARRAY(a, count + 1, struct str);
    while (str_next(&text, '\n', &line))
        NEXT_SLOT(out.items, out.count, count) = line;
    return out;
}

static void add(struct script *s, char sign)
{
    NEXT_SLOT(s->edits, s->count, s->old.count + s->new.count) =
        (struct edit){sign, sign == '+' ? s->new.items[s->new_at] : s->old.items[s->old_at],
                      s->old_at, s->new_at};
    s->old_at += sign != '+';
    s->new_at += sign != '-';
}

/* Follow a longest common subsequence of the next `n` old and `m` new lines, until one side ends.
 */
static void add_common(struct script *s, size_t n, size_t m, struct arena *a)
{
    const struct str *old = s->old.items + s->old_at, *new = s->new.items + s->new_at;
    size_t width = m + 1;
    uint32_t *common = ARENA_ARRAY(a, (n + 1) * width, uint32_t); /* of old[i..] and new[k..] */

    for (size_t i = n; i-- > 0;) {
        for (size_t k = m; k-- > 0;)
            common[i * width + k] = str_eq(old[i], new[k]) ? common[(i + 1) * width + k + 1] + 1
                                                           : MAX(common[(i + 1) * width + k],
                                                                 common[i * width + k + 1]);
    }
    for (size_t i = 0, k = 0; i < n && k < m;) {
        if (str_eq(old[i], new[k])) {
            add(s, ' ');
            i++;
            k++;
        } else if (common[(i + 1) * width + k] >= common[i * width + k + 1]) {
            add(s, '-');
            i++;
        } else {
            add(s, '+');
            k++;
        }
    }
}

static void find_edits(struct script *s, struct arena *a)
{
    size_t old_end = s->old.count, new_end = s->new.count, n, m;

    while (s->old_at < old_end && s->new_at < new_end &&
           str_eq(s->old.items[s->old_at], s->new.items[s->new_at]))
        add(s, ' ');
    while (s->old_at < old_end && s->new_at < new_end &&
           str_eq(s->old.items[old_end - 1], s->new.items[new_end - 1])) {
        old_end--;
        new_end--;
    }
    n = old_end - s->old_at;
    m = new_end - s->new_at;
    if (n > 0 && m > 0 && n <= CELLS_MAX / m)
        add_common(s, n, m, a);
    while (s->old_at < old_end)
        add(s, '-');
    while (s->new_at < new_end)
        add(s, '+');
    while (s->old_at < s->old.count)
        add(s, ' ');
}

/* An empty range is named by the line before it. */
static void write_hunk(const struct edit *first, const struct edit *last, struct buf *out)
{
    size_t old = last->old + (last->sign != '+') - first->old;
    size_t new = last->new + (last->sign != '-') - first->new;

    buf_printf(out, "@@ -%zu,%zu +%zu,%zu @@\n", first->old + (old > 0), old,
               first->new + (new > 0), new);
    for (const struct edit *e = first; e <= last; e++) {
        buf_addc(out, e->sign);
        buf_add(out, e->line);
        buf_addc(out, '\n');
    }
}

void diff_write(struct str before, struct str after, struct buf *out)
{
    struct script s = {0};
    struct arena a;

    arena_init(&a);
    s.old = split(before, &a);
    s.new = split(after, &a);
    s.edits = ARENA_ARRAY(&a, s.old.count + s.new.count + 1, struct edit);
    find_edits(&s, &a);
    for (size_t i = 0; i < s.count; i++) {
        size_t first = i, last = i;

        if (s.edits[i].sign == ' ')
            continue;
        for (; i < s.count && i <= last + 2 * CONTEXT + 1; i++)
            last = s.edits[i].sign == ' ' ? last : i;
        write_hunk(&s.edits[first - MIN(first, CONTEXT)],
                   &s.edits[MIN(last + CONTEXT, s.count - 1)], out);
        i = last;
    }
    arena_done(&a);
}
