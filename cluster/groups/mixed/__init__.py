"""Groups that migrate between both protocols and meanwhile have members of both. Pure."""
