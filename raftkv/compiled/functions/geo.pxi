"""Geohashes and distances (`redis/math/geohash.py`).

The order of the calculations is that of the Python functions. Otherwise the last digits could differ.
"""

cdef double CELLS = 1 << 26
cdef double SCORES_END = 1LL << 52
cdef double SOUTH = -85.05112878
cdef double HEIGHT = 85.05112878 + 85.05112878
cdef double EARTH_RADIUS_M = 6372797.560856
cdef double RADIANS_PER_DEGREE = 3.141592653589793 / 180.0


cdef double _even_bits(unsigned long long bits) noexcept:
    """Return the number that the bits 0, 2, 4 and so on make."""
    bits &= 0x5555555555555555ULL
    bits = (bits | bits >> 1) & 0x3333333333333333ULL
    bits = (bits | bits >> 2) & 0x0F0F0F0F0F0F0F0FULL
    bits = (bits | bits >> 4) & 0x00FF00FF00FF00FFULL
    bits = (bits | bits >> 8) & 0x0000FFFF0000FFFFULL
    return <double>((bits | bits >> 16) & 0xFFFFFFFFULL)


cdef void _decode(double score, double *longitude, double *latitude) noexcept:
    cdef unsigned long long bits = <unsigned long long>score
    cdef double x = _even_bits(bits >> 1), y = _even_bits(bits)
    longitude[0] = (-180.0 + x / CELLS * 360.0 + (-180.0 + (x + 1) / CELLS * 360.0)) / 2
    latitude[0] = (SOUTH + y / CELLS * HEIGHT + (SOUTH + (y + 1) / CELLS * HEIGHT)) / 2


def decode(score):
    cdef double longitude = 0, latitude = 0
    if type(score) is not float or not 0 <= <double>score < SCORES_END:
        return python["decode"](score)
    _decode(score, &longitude, &latitude)
    return longitude, latitude


cdef double _meridian_distance(double latitude_1, double latitude_2) noexcept:
    return EARTH_RADIUS_M * fabs(latitude_2 * RADIANS_PER_DEGREE - latitude_1 * RADIANS_PER_DEGREE)


cdef extern from *:
    """
    /* Sine and arc sine with the same bits on every machine. They calculate with fixed-point numbers, in units of
       2**-126. The Python functions (lua/elementary.py) are fixed-point too, and round once at the end. Before that,
       the last bits may be wrong, by less than `doubt` units. If this could change the rounded result, it is NaN. */

    #ifndef __SIZEOF_INT128__ /* Machines with 32 bits lack the type, so they leave everything to Python. */
    static double same_sine(double angle) { return NAN; }
    static double same_cosine(double angle) { return NAN; }
    static double same_arc_sine(double number) { return NAN; }
    #else
    typedef unsigned __int128 Fixed;

    static const Fixed ONE = (Fixed)1 << 126;
    static const Fixed PI = (Fixed)0xC90FDAA22168C234 << 64 | 0xC4C6628B80DC1CD1;

    static inline Fixed fixed(double number) { return (Fixed)(number * 0x1p126); }

    static inline double rounded(Fixed number, double doubt) {
        double low = (double)(number - (Fixed)doubt), high = (double)(number + (Fixed)doubt);
        return low == high ? low * 0x1p-126 : NAN;
    }

    static inline Fixed product(Fixed a, Fixed b) {
        Fixed a_high = a >> 64, a_low = (uint64_t)a, b_high = b >> 64, b_low = (uint64_t)b;
        return (a_high * b_high << 2) + ((a_high * b_low + a_low * b_high + (a_low * b_low >> 64)) >> 62);
    }

    static Fixed fixed_sine(Fixed angle) { /* from 0 to pi / 2 */
        static Fixed factors[17]; /* 1 / 1!, 1 / 3!, 1 / 5! ... */
        Fixed square = product(angle, angle), sum = 0;
        int n;
        if (!factors[0])
            for (n = 16; n >= 0; n--) {
                int k = 2 * n + 1;
                factors[n] = ONE;
                while (k > 1) factors[n] /= k--;
            }
        for (n = 16; n >= 0; n--) sum = factors[n] - product(square, sum);
        return product(angle, sum);
    }

    static double same_sine(double angle) { /* without its sign */
        Fixed wanted = fixed(angle = fabs(angle));
        if (angle < 0x1p-27) return angle;
        if (wanted > PI / 2) wanted = wanted < PI ? PI - wanted : wanted - PI;
        return rounded(fixed_sine(wanted), 256);
    }

    static double same_cosine(double angle) { /* from -pi / 2 to pi / 2 */
        return rounded(fixed_sine(PI / 2 - fixed(fabs(angle))), 256);
    }

    static double same_arc_sine(double number) { /* from 0 to 1, or NaN */
        double slope = sqrt((1.0 - number) * (1.0 + number));
        Fixed found;
        int n;
        if (!(number >= 0x1p-27)) return number;
        if (slope == 0) return 0x1.921FB54442D18p+0; /* pi / 2 */
        found = fixed(asin(number));
        for (n = 0; n < 2; n++) /* Newton's method doubles the correct digits. */
            found += (__int128)((double)(__int128)(fixed(number) - fixed_sine(found)) / slope);
        return rounded(found, 256 / slope);
    }
    #endif
    """
    double same_sine(double) noexcept
    double same_cosine(double) noexcept
    double same_arc_sine(double) noexcept


ctypedef double (*_Function)(double) noexcept


cdef inline double _great_circle(
    _Function sine, _Function cosine, _Function arc_sine,
    double longitude_1, double latitude_1, double longitude_2, double latitude_2,
) noexcept:
    cdef double u, y_1, y_2, v = sine((longitude_2 * RADIANS_PER_DEGREE - longitude_1 * RADIANS_PER_DEGREE) / 2)
    if v == 0:
        return _meridian_distance(latitude_1, latitude_2)
    y_1, y_2 = latitude_1 * RADIANS_PER_DEGREE, latitude_2 * RADIANS_PER_DEGREE
    u = sine((y_2 - y_1) / 2)
    u = sqrt(u * u + cosine(y_1) * cosine(y_2) * v * v)
    return 2.0 * EARTH_RADIUS_M * arc_sine(1.0 if u > 1.0 else u)  # NaN stays NaN


cdef double _distance(double longitude_1, double latitude_1, double longitude_2, double latitude_2) noexcept:
    return _great_circle(sin, cos, asin, longitude_1, latitude_1, longitude_2, latitude_2)


cdef double _same_distance(double longitude_1, double latitude_1, double longitude_2, double latitude_2) noexcept:
    """Like `_distance`, with the same bits on every machine, or NaN if only the Python function can find them."""
    return _great_circle(
        same_sine, same_cosine, same_arc_sine, longitude_1, latitude_1, longitude_2, latitude_2
    )


ctypedef double (*_Measure)(double, double, double, double) noexcept


def places_within(shape, list pairs not None):
    cdef double longitude, latitude, width, height, unit_m, unsure, limit, score, x = 0, y = 0, distance, reach
    cdef tuple pair
    cdef _Measure measure = _distance
    cdef bint is_circle = type(shape) is python["places_within"].__globals__["Circle"]
    if is_circle:
        longitude, latitude, limit, unsure = shape
        height = 0
    else:
        longitude, latitude, width, height, unit_m, unsure = shape
        limit, height = width * unit_m / 2, height * unit_m / 2
    if unsure == INFINITY:
        measure, unsure = _same_distance, -1
    found = []
    for pair in pairs:
        score = pair[0]
        if not 0 <= score < SCORES_END:
            found += python["places_within"](shape, [pair])
            continue
        _decode(score, &x, &y)
        if not is_circle and _meridian_distance(y, latitude) > height:
            continue
        distance = measure(longitude, latitude, x, y) if is_circle else measure(x, y, longitude, y)
        reach = distance if is_circle or distance > limit else measure(longitude, latitude, x, y)
        if not fabs(distance - limit) > unsure or reach != reach:  # a number that is NaN makes this true
            found += python["places_within"](shape, [pair])
        elif distance <= limit:
            found.append((reach, pair[1], pair[0]))
    return found
