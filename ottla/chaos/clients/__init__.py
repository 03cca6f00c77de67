"""The clients of a chaos test, which record their operations in its history."""
