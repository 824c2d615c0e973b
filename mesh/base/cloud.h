/* The addresses of the metadata and platform services of clouds. Capture leaves connections to them
 * alone, and the agent does not connect to them for a document or a client
 * (proxy/rpc/destination.h).
 */
#pragma once

#define CLOUD_LINK4            "169.254.0.0/16" /* with the metadata address of most clouds */
#define CLOUD_LINK6            "fe80::/10"
#define CLOUD_METADATA6        "fd00:ec2::254"
#define CLOUD_PLATFORM_AWS6    "fd00:ec2::/32" /* contains CLOUD_METADATA6 */
#define CLOUD_PLATFORM_AZURE   "168.63.129.16"
#define CLOUD_PLATFORM_ALIBABA "100.100.100.200"

/* All of the above, as initializers of CIDR blocks. */
#define CLOUD_BLOCKS                                                                               \
    CLOUD_LINK4, CLOUD_LINK6, CLOUD_PLATFORM_AWS6, CLOUD_PLATFORM_AZURE "/32",                     \
        CLOUD_PLATFORM_ALIBABA "/32"
