/* Decides which instances of a service are marked as failing, so that callers avoid them even if
 * they make too few calls to learn it themselves.
 *
 * An instance is compared with its peers: the other instances that serve and belong to the same
 * subsets. It gets a mark if, over one of several periods that end now:
 *
 *   - a quarter of its calls have failed, and its own agent confirms that;
 *   - they have been failing for more than 10 s, and still are, while its peers serve;
 *   - its peers fail a quarter as often at most, and chance does not explain the difference;
 *   - that stays true without any one of the calling hosts; and
 *   - the hosts whose calls have failed there do better at its peers, and two of them are served
 *     there on the same route.
 *
 * At most half of the peers have marks. A marked instance still gets trial calls. The mark ends
 * when these show that it has recovered, when its peers fail too, or when it stops serving. It is a
 * lease, which expires unless it is renewed, and it is renewed only while trials fail. The calls
 * before the end of a mark never count for the next one.
 *
 * Threads:   pure, any.
 * Units:     *_ms are of the wall clock.
 * Source:    significance is measured as in Fisher's exact test.
 */
#pragma once

#include "cmd/modules/traffic/server/history/tries.h"
#include "store/records/mark_rows.h"

struct judged_instance {
    struct str name;          /* in the history */
    struct str registered_as; /* the service that its own agent may name instead */
    uint64_t subsets;         /* equal among peers */
    int64_t joined_ms;        /* earlier calls went to another machine of this name */
    bool is_serving;
    struct mark mark;
    bool has_changed; /* the result: `mark` must be stored */
};

struct judged_service {
    struct str ns, name;
    struct judged_instance *instances;
    size_t count;
};

/* Set, renew and end the marks of a service. A mark lasts for `lease_ms`. */
void marking_judge(const struct tries *t, struct judged_service *s, int64_t lease_ms);
/* End a mark that is set. */
void marking_end(struct mark *m, int64_t now_ms);
