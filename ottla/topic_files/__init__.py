"""Topic files: TOML files that describe topics, ACLs and quotas, for `ottla apply` and `ottla export`.

    apply:   text --parsing--> TopicFile + ClusterSnapshot --planning--> differences --applying--> requests
    export:  ClusterSnapshot --exporting--> TopicFile --formatting--> text

Only `applying` and the two `*_snapshot` modules do I/O.
"""
