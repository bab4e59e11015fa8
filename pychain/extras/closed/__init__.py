"""Closed networks: a node accepts only peers that prove their membership in `hello`. Consensus does not change.

The administrator's network key signs a certificate for each member, and a manifest with the chain spec and the
revocation list. A node needs no list of members, because it can verify any certificate with the public network key.

| module | job |
|---|---|
| `certificates` | keys, certificates, and the proof of membership in `hello` |
| `invitation` | the text that carries a certificate to a new member |
| `manifest` | the signed bytes of one manifest |
| `parts` | the spec, accounts and applications in a manifest, and the history of each |
| `manifest_set` | the manifests that a node holds, and which of their values it uses |
| `signing`, `merging` | the administrator's next manifest, and the one that ends a conflict |
| `exchange` | which manifests a peer gets |
| `inferred_edits` | stored manifests that version 0.4 has signed, whose edits must be inferred |
| `handshake` | the exchange of `hello` between members |
| `roster` | the current manifests, the names of connected members, and the relay of new manifests |
| `attendance` | the reports on which members are online, and how far they have come |
| `dialler` | finding the other members again after a long time apart |
| `joining` | the connections on which a new member or a restored administrator fetches the manifests |
| `effects` | the effect that stores manifests |
| `directory` | the files of a member's data directory |

docs/internals/wire.md specifies the bytes. A node of an open network imports only `effects` and `directory`.
"""
