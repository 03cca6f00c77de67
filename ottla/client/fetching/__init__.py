"""Fetches records from partition leaders, by subscription or once."""
