/* The certificate fields in x-forwarded-client-cert, besides By and Hash. */
#pragma once

enum cert_part {
    CERT_PART_PEM = 1, /* the certificate itself */
    CERT_PART_SUBJECT = 2,
    CERT_PART_URI = 4,
    CERT_PART_DNS = 8,
    CERT_PART_CHAIN =
        16, /* all that the peer has sent, if that is more than the leaf; for scripts */
};

#define CERT_PARTS (CERT_PART_SUBJECT | CERT_PART_URI | CERT_PART_DNS) /* the default */
