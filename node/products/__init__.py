"""The products. Each is one folder, and declares itself in its product.py."""
