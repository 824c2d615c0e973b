/* Envoy's drain time is how long a connection outlasts its permission. Only its command line sets
 * it, and Envoy does not tell it to a server. It does tell its zone, which thus stands for it. */
#pragma once

#define ENVOY_DRAIN_S     30
#define ENVOY_DRAIN_ZONE  "drain-30s"
#define ENVOY_DRAIN_TIME  "--drain-time-s 30"
#define ENVOY_DRAIN_FLAGS ENVOY_DRAIN_TIME " --service-zone " ENVOY_DRAIN_ZONE
