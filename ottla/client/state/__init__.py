"""`ottla.State`: reads one key with Get, and changes it together with the records that follow."""
