/* The annotations that weft rollout writes with its user's rights. */
#include "mesh/kinds/module.h"

#include "cmd/modules/rollout/common/weights.h"

const struct document_module rollout_documents = {
    .editors_annotations = ROLLOUT_ANNOTATION " " CREATOR_ANNOTATION,
};
