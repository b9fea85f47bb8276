"""Finds live objects, for tests of leaks."""

import gc


def new_objects(class_name):
    """Returns a function that lists those made from now on. Earlier tests may have left others."""

    def find():
        return {id(one): one for one in gc.get_objects() if type(one).__name__ == class_name}

    earlier = find()
    return lambda: find().keys() - earlier.keys()
