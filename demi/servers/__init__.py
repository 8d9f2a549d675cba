"""Find and configure real servers: databases, Compose files, images and TOML targets."""
