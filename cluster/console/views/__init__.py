"""Shows the state of the cluster: joins what all nodes report, and answers the routes of the console.

Start with `state_survey`, which asks the nodes. The modules named `*_views` turn its result into responses.
"""
