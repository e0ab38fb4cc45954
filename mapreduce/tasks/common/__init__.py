"""What a parent and its children both use. Begin with `orders`."""
