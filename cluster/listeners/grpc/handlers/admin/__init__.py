"""The handlers of AdminService, by subject. They translate between protobuf and the services, which have the logic."""
